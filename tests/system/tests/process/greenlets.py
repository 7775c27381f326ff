"""Checks that a greenlet that waits for Aspen lets the others run. Needs the table `kinds`."""

from gevent import monkey

monkey.patch_all()

import faulthandler
import os
import resource

import aspen
import gevent
import pyarrow

# A blocked thread would never see gevent's own timeouts.
faulthandler.dump_traceback_later(120, exit=True)
client = aspen.connect(os.environ["ASPEN_CONNECT"])
watch = client.watch("green/")

with gevent.Timeout(0.01, False):
    raise AssertionError(next(watch))
killed = gevent.spawn(next, watch)
gevent.idle()
killed.kill()

waiting = gevent.spawn(next, watch)
gevent.idle()
# This reader releases the GIL, while another greenlet is inside the library.
assert pyarrow.table(client.table("kinds").select()).num_rows > 0
puts = [gevent.spawn(client.put, "green/a", "1") for _ in range(200)]
assert sorted(put.get().version for put in puts) == list(range(1, 201))
assert waiting.get().revision == min(put.get().revision for put in puts)

limits = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
try:
    raise AssertionError(client.put("green/a", "1"))
except aspen.errors.Unavailable as error:
    assert "ulimit -n" in str(error)
finally:
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)

# A thread without a hub blocks as usual.
assert gevent.get_hub().threadpool.apply(client.put, ("green/a", "2")).version == 201
# The interpreter exits with a greenlet still waiting.
gevent.spawn(next, client.watch("never/"))
gevent.idle()
