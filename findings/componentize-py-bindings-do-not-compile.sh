#!/bin/sh
# componentize-py 0.25.1: `componentize-py bindings` exits with 0 on valid WIT, but writes a module
# that Python cannot compile.
#
# It copies text from the WIT into Python source without escaping it:
# - A doc comment becomes a docstring. With the path C:\users in it, the import fails with
#   "SyntaxError: (unicode error) 'unicodeescape' codec can't decode bytes".
# - It escapes keywords, but a method already has `self`. With a parameter of that name, the import
#   fails with "SyntaxError: duplicate argument 'self' in function definition".
# Observed with Python 3.11.7.
#
# Exits with 0 if both problems reproduce, and a world without either of them works.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check componentize-py==0.25.1

# imports COMMENT PARAMETER: generates bindings, and prints the last line of the import's output.
imports() {
    printf 'package example:hello;\nworld hello {\n/// %s\nexport hello: func(%s: string);\n}\n' \
        "$1" "$2" > hello.wit
    rm -rf bindings
    venv/bin/componentize-py --quiet --wit-path hello.wit --world hello bindings bindings
    PYTHONPATH=bindings venv/bin/python -c 'import wit_world; print("imported")' 2>&1 | tail -n 1
}

imports 'Greets a user.' name | grep -x imported
imports 'Reads C:\users.' name | grep "SyntaxError: (unicode error)"
imports 'Greets a user.' self | grep "SyntaxError: duplicate argument 'self'"
