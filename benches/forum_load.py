"""forum_load.py TICKET SECONDS ALIAS FUNCTION CALLS_AS_JSON

Runs one query at a time, with each list of arguments in turn. Prints their number, their duration
and the last result as JSON.
"""

import itertools
import json
import sys
import time

import aspen

ticket, seconds, alias, function, calls = sys.argv[1:]
with aspen.connect(ticket) as client:
    started = time.monotonic()
    for count, arguments in enumerate(itertools.cycle(json.loads(calls)), 1):
        value = client.query(alias, function, *arguments)
        took = time.monotonic() - started
        if took >= float(seconds):
            break
print(json.dumps(dict(count=count, seconds=took, last=value), default=str))
