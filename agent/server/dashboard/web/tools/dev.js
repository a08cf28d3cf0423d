// Serves the dashboard for development: node tools/dev.js SOCKET [PORT]
//
// It rebuilds the bundle whenever the page loads, and forwards /v1 to an agent's Unix socket. That socket has root's
// rights and ignores tokens. This server therefore listens on loopback only, refuses other origins and host names, and
// requires a random key in place of the API token.
import crypto from "node:crypto";
import fs from "node:fs";
import http from "node:http";
import path from "node:path";
import { buildDashboard, dist } from "./build.js";

const policy =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
  "font-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const types = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml" };

const [socket, port = "8780"] = process.argv.slice(2);
if (!socket) {
  console.error("usage: npm run dev -- SOCKET [PORT]; 'vzcluster lab env' shows a lab's socket");
  process.exit(2);
}
const socketPath = socket.replace(/^unix:(\/\/)?/, "");
const host = `127.0.0.1:${port}`;
const key = process.env.VZCLUSTER_DEV_KEY ?? crypto.randomBytes(16).toString("hex");
const keyProtocol = "bearer." + Buffer.from(key).toString("base64url");

const sameOrigin = ({ headers }) => headers.host === host && [undefined, `http://${host}`].includes(headers.origin);
const authorized = ({ headers }) =>
  headers.authorization === `Bearer ${key}` || headers["sec-websocket-protocol"]?.split(/, */).includes(keyProtocol);

function forward({ url, method, headers }) {
  const { authorization, origin, "sec-websocket-protocol": protocols, ...rest } = headers;
  return http.request({ socketPath, path: url, method, headers: rest, agent: false });
}

function sendJSON(response, status, body) {
  response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(body));
}

async function serveFile({ url }, response) {
  if (url === "/") await buildDashboard();
  const file = path.join(dist, url === "/" ? "index.html" : path.posix.normalize(url));
  const content = await fs.promises.readFile(file);
  const type = types[path.extname(file)] ?? "text/plain";
  response.writeHead(200, { "Content-Type": type, "Content-Security-Policy": policy }).end(content);
}

const server = http.createServer((request, response) => {
  if (!sameOrigin(request) || !request.url.startsWith("/")) return response.writeHead(403).end();
  if (!request.url.startsWith("/v1/")) {
    return serveFile(request, response).catch((error) => sendJSON(response, 404, { message: error.message }));
  }
  if (!authorized(request)) return sendJSON(response, 401, { code: "unauthenticated", message: "the key is wrong" });
  const upstream = forward(request);
  upstream.on("response", (reply) => {
    response.writeHead(reply.statusCode, reply.headers).flushHeaders();
    reply.on("error", () => response.destroy()).pipe(response);
  });
  upstream.on("error", () => response.destroy());
  response.on("close", () => upstream.destroy());
  request.pipe(upstream);
});

server.on("upgrade", (request, browser) => {
  browser.on("error", () => browser.destroy());
  if (!sameOrigin(request) || !authorized(request)) return browser.destroy();
  const upstream = forward(request);
  upstream.on("upgrade", (reply, agent, head) => {
    const headers = Object.entries({ ...reply.headers, "sec-websocket-protocol": "vzcluster" });
    browser.write(`HTTP/1.1 101 Switching Protocols\r\n${headers.map((h) => h.join(": ") + "\r\n").join("")}\r\n`);
    browser.write(head);
    agent.on("error", () => browser.destroy());
    browser.on("close", () => agent.destroy());
    agent.pipe(browser).pipe(agent);
  });
  upstream.on("response", () => browser.destroy());
  upstream.on("error", () => browser.destroy());
  upstream.end();
});

server.listen(Number(port), "127.0.0.1", () => console.log(`Open http://${host}/ and log in with the token ${key}`));
