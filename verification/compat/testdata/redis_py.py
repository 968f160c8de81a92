"""Uses redis-py and its Lock with the agent on the given port."""
import sys
from concurrent.futures import ThreadPoolExecutor

import redis

r = redis.Redis(port=int(sys.argv[1]), db=1, client_name="python")
assert r.client_info()["name"] == "python" and r.info()["role"] == "master" and "get" in r.command()
assert r.pipeline().set("n", 0, ex=600).incr("n").decr("n").execute() == [True, 1, 0]


def count(_):
    with r.lock("lock", timeout=600, sleep=0.05) as lock:
        n = int(r.get("n"))
        assert lock.extend(60) and lock.reacquire() and lock.owned()
        r.set("n", n + 1)


with ThreadPoolExecutor(4) as pool:
    list(pool.map(count, range(4)))
assert r.get("n") == b"4" and list(r.scan_iter()) == [b"n"]

# An abandoned lock expires, and its holder cannot release the next one.
old, new = r.lock("lock", timeout=0.05), r.lock("lock")
assert old.acquire() and new.acquire(blocking_timeout=60)
try:
    old.release()
except redis.exceptions.LockNotOwnedError:
    pass
assert new.owned()
