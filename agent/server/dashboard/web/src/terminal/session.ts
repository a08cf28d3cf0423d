import { path, type Error as ErrorBody } from "../api";
import { token } from "../api/token";

// The protocol is defined in agent/api/exec.go.
const channel = { stdin: 0, stdout: 1, stderr: 2, resize: 3, done: 5, taken: 7 };
const inputWindow = 512 << 10;
const inputChunk = 32 << 10;

interface Exit {
  code: number;
  error?: ErrorBody;
  moved?: boolean;
  again?: boolean;
  lost?: boolean;
}

const shell = ["/bin/sh", "-c", "exec $([ -x /bin/bash ] && echo /bin/bash -l || echo /bin/sh -l +m)"];
const reconnectDelayMs = 200;
const reconnectLimitMs = 60_000;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export type SessionState = { name: "connecting" | "connected" | "reconnecting" } | { name: "ended"; why: string };

export interface SessionListener {
  onOutput(data: Uint8Array): void;
  onState(state: SessionState): void;
}

/**
 * A shell in a container. After a migration or a broken connection, it attaches again and tells the agent how much
 * output it has received and how much input was acknowledged, so that no byte is lost or repeated.
 *
 * It takes a size as two numbers. An object of xterm.js has more fields than its type, and the agent refuses those.
 */
export class Session {
  private readonly id = crypto.randomUUID().replaceAll("-", "");
  private socket?: WebSocket;
  private timer?: number;
  private attach = false;
  /** When the connection was lost. */
  private lostAt?: number;
  private received = 0;
  private acknowledged = 0;
  /** The input that the agent has not acknowledged. The current socket has carried the first `sent` bytes of it. */
  private input = new Uint8Array();
  private sent = 0;
  private closed = false;

  constructor(
    private container: number,
    private rows: number,
    private cols: number,
    private listener: SessionListener,
  ) {
    listener.onState({ name: "connecting" });
    this.connect();
  }

  write(data: Uint8Array) {
    if (this.closed) return;
    const joined = new Uint8Array(this.input.length + data.length);
    joined.set(this.input);
    joined.set(data, this.input.length);
    this.input = joined;
    this.flush();
  }

  resize(rows: number, cols: number) {
    this.rows = rows;
    this.cols = cols;
    this.send(channel.resize, encoder.encode(JSON.stringify({ rows, cols })));
  }

  /** Disconnects. The agent then hangs up the shell. */
  close() {
    this.closed = true;
    clearTimeout(this.timer);
    this.release();
  }

  private release() {
    if (!this.socket) return;
    this.socket.onopen = this.socket.onmessage = this.socket.onclose = null;
    this.socket.close(1000);
    this.socket = undefined;
  }

  private connect() {
    const address = location.origin.replace(/^http/, "ws") + path`/v1/containers/${this.container}/exec`;
    const bearer = btoa(token.value ?? "")
      .replaceAll("+", "-")
      .replaceAll("/", "_")
      .replaceAll("=", "");
    const socket = (this.socket = new WebSocket(address, ["vzcluster", `bearer.${bearer}`]));
    let openedAt: number | undefined;
    socket.binaryType = "arraybuffer";
    socket.onopen = () => {
      openedAt = performance.now();
      const exec = {
        args: shell,
        env: ["TERM=xterm-256color"],
        tty: true,
        rows: this.rows,
        cols: this.cols,
        session: this.id,
        attach: this.attach,
        got: this.received,
        given: this.acknowledged,
      };
      socket.send(JSON.stringify(exec));
      if (this.attach) this.resize(this.rows, this.cols);
      this.sent = 0;
      this.flush();
      this.listener.onState({ name: "connected" });
    };
    socket.onmessage = ({ data }) => {
      const message = new Uint8Array(data);
      if (message[0] === channel.done) this.disconnected(openedAt, JSON.parse(decoder.decode(message.subarray(1))));
      else this.receive(message[0], message.subarray(1));
    };
    socket.onclose = () => this.disconnected(openedAt);
  }

  private receive(kind: number, data: Uint8Array) {
    if (kind === channel.stdout || kind === channel.stderr) {
      this.received += data.length;
      this.listener.onOutput(data);
    } else if (kind === channel.taken) {
      const count = Number(decoder.decode(data));
      const taken = Math.min(count, this.sent);
      this.acknowledged += count;
      this.input = this.input.subarray(taken);
      this.sent -= taken;
      this.flush();
    }
  }

  private send(kind: number, data: Uint8Array): boolean {
    if (this.socket?.readyState !== WebSocket.OPEN) return false;
    this.socket.send(Uint8Array.of(kind, ...data));
    return true;
  }

  private flush() {
    while (this.sent < Math.min(this.input.length, inputWindow)) {
      const chunk = this.input.subarray(this.sent, Math.min(this.sent + inputChunk, inputWindow));
      if (!this.send(channel.stdin, chunk)) return;
      this.sent += chunk.length;
    }
  }

  /** Ends the session or connects again. `exit` is absent if the connection broke or was refused. */
  private disconnected(openedAt: number | undefined, exit?: Exit) {
    this.release();
    const now = performance.now();
    if (openedAt !== undefined && !exit?.error && now - openedAt > 1000) this.lostAt = now;
    const why = this.reasonToEnd(openedAt !== undefined, exit);
    if (why) {
      this.close();
      return this.listener.onState({ name: "ended", why });
    }
    this.lostAt ??= now;
    if (openedAt !== undefined && !exit?.again) this.attach = true;
    this.listener.onState({ name: "reconnecting" });
    this.timer = setTimeout(() => this.connect(), reconnectDelayMs + (now - this.lostAt) / 10);
  }

  private reasonToEnd(opened: boolean, exit?: Exit): string | undefined {
    const { lostAt } = this;
    if (exit && !exit.error && !exit.moved && !exit.again) return `The shell exited with status ${exit.code}.`;
    if (exit?.error && lostAt === undefined) return `The shell failed: ${exit.error.message}.`;
    if (exit?.error?.code === "not_found") return "The shell has exited, or its container was restarted.";
    if (exit?.lost) return `The session was lost: ${exit.error?.message}.`;
    if (lostAt === undefined)
      return opened ? undefined : "The container's host refused the connection or is unreachable.";
    if (performance.now() - lostAt < reconnectLimitMs) return undefined;
    return `The session was lost: ${exit?.error?.message ?? "the container's host is unreachable"}.`;
  }
}
