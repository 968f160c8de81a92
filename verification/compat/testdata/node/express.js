// An ordinary web application with a rate limit and sessions. All its requests share one connection to the agent.
// Arguments: the port of the agent, and the port to listen on.
import { RedisStore as SessionStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { RedisStore as LimitStore } from "rate-limit-redis";
import { createClient } from "redis";

const [redisPort, port] = process.argv.slice(2).map(Number);
const client = await createClient({ socket: { host: "127.0.0.1", port: redisPort } }).connect();

const app = express();
app.use(rateLimit({
  windowMs: 600_000,
  limit: 1_000_000,
  keyGenerator: (request) => request.get("visitor"),
  store: new LimitStore({ sendCommand: (...args) => client.sendCommand(args) }),
}));
app.use(session({ store: new SessionStore({ client }), secret: "test", resave: false, saveUninitialized: false }));
app.get("/", (request, response) => {
  request.session.views = (request.session.views ?? 0) + 1;
  response.json(request.rateLimit.used);
});
app.listen(port, "127.0.0.1");
