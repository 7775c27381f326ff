#!/bin/sh
# componentize-py 0.25.1: Python 3.10 cannot import the output of `componentize-py bindings`.
#
# The README requires "Python 3.10 or later", and the tool itself runs on 3.10. However, the
# generated module always imports `typing.Self`, which was added in 3.11, so editors, mypy and tests
# fail with: ImportError: cannot import name 'Self' from 'typing'. Observed with Python 3.10.13;
# 3.11.7 works.
#
# Exits with 0 if the problem reproduces. Set PYTHON to a Python 3.10 interpreter.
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
