// Uses the common Node.js libraries with the agent on the given port.
import assert from "node:assert/strict";
import { RedisStore } from "connect-redis";
import IORedis from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";

const port = Number(process.argv[2]);

const io = new IORedis({ port, db: 2 });
assert.deepEqual(await io.multi().set("n", 1).incr("n").exec(), [[null, "OK"], [null, 2]]);
const limiter = new RateLimiterRedis({ storeClient: io, points: 5, duration: 600 });
const attempts = await Promise.allSettled(Array.from({ length: 20 }, () => limiter.consume("user")));
assert.equal(attempts.filter((a) => a.status === "fulfilled").length, 5);
await io.quit();

for (const RESP of [2, 3]) {
  const client = await createClient({ socket: { host: "127.0.0.1", port }, database: 3, RESP }).connect();
  const store = new RedisStore({ client });
  const session = { cookie: {}, user: "ada" };
  await Promise.all(Array.from({ length: 300 }, (_, id) => store.set(String(id), session)));
  await store.touch("7", session);
  assert.deepEqual(await store.get("7"), session);
  assert.ok((await client.ttl("sess:7")) > 0);
  await store.destroy("7");
  assert.equal((await store.all()).length, 299);
  await store.clear();
  assert.equal(await store.length(), 0);
  await client.close();
}
