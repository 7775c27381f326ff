#!/bin/sh
# componentize-py 0.25.1: the Python files that `componentize-py bindings` writes cannot be imported by Python 3.10.
#
# The README asks for "Python 3.10 or later", and installing, `bindings` and `componentize` work with 3.10. The written
# module imports `Self` from `typing`, which is there from 3.11 on, whatever is in the world. So an editor, mypy or a unit
# test that runs on the same 3.10 fails: ImportError: cannot import name 'Self' from 'typing'.
# Seen with Python 3.10.13. With Python 3.11.7 the import works.
#
# Installs the package in a temporary folder with Python 3.10 (PYTHON names it), writes the bindings and imports them. Exits
# with 0 if that fails as described here, else with 1.
set -eu

python=${PYTHON:-python3.10}
"$python" -c 'import sys; sys.exit(sys.version_info[:2] != (3, 10))' || { echo "PYTHON must be Python 3.10"; exit 2; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
"$python" -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check componentize-py==0.25.1

cat > hello.wit <<'END'
package example:hello;
world hello {
    export hello: func() -> string;
}
END
venv/bin/componentize-py --quiet --wit-path hello.wit --world hello bindings bindings
if PYTHONPATH=bindings venv/bin/python -c 'import wit_world' 2> errors; then
    echo "the bindings can be imported: this is no longer so"
    exit 1
fi
tail -n 1 errors
grep -q "cannot import name 'Self' from 'typing'" errors
