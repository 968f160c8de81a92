"""Places the orders on standard input, and then ships them while it is the leader. The arguments are URLs of agents."""
import http.client, itertools, json, sys, time, urllib.error, urllib.request
from typing import Any


def call(path: str, body: dict[str, Any], key: str = "") -> Any:
    """Repeats a request at one agent after another. Returns None if its lease has ended."""
    for agent in itertools.cycle(sys.argv[1:]):
        headers = {"Idempotency-Key": key} if key else {}
        request = urllib.request.Request(f"{agent}/epaxos/v1/{path}", json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 410 and "lease" in body:
                return None
            if error.code not in (429, 502, 503, 504):
                sys.exit(error.read().decode())
        except (OSError, http.client.HTTPException):
            pass  # the request may have taken effect
        time.sleep(0.2)


for order in map(str.strip, sys.stdin):
    steps = [{"op": "incr", "key": "shop/ordered"}, {"op": "enqueue", "queue": "shop/parcels", "id": order, "value": order}]
    print("ordered", call("txn", {"then": steps}, key=f"order {order}")["results"][0]["value"], flush=True)

while True:
    lease = {"lease": call("lease/grant", {"ttl_s": 10})["lease"]}
    term = call("election/campaign", {"name": "shop/shipper", "value": "python", "wait_s": 5, **lease})
    while term and call("lease/keep", lease):
        if job := call("job/take", {"queue": "shop/parcels", "wait_s": 3, "timeout_s": 5}).get("job"):
            leads = {"key": "shop/shipper/holder", "version": term["token"]}
            ship = {"ack": job["receipt"], "if": [leads], "then": [{"op": "incr", "key": "shop/shipped"}]}
            if call("txn", ship, key=job["receipt"])["succeeded"]:
                print("shipped", job["value"], flush=True)
