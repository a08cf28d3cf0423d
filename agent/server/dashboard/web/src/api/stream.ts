import { Store } from "../store";
import { request, send } from "./request";
import type { Event, EventPage } from "./schema";

/** The agent sends a comment every 15 seconds. A stream that is quiet for longer than this is broken. */
const quietLimitMs = 35_000;

export const connection = new Store<"connecting" | "live" | "disconnected">("connecting");

/** The newest event from the stream. Subscribers see every event. */
export const lastEvent = new Store<Event | null>(null);

/**
 * Follows the event stream until the returned function is called. A hidden tab releases its stream, because a browser
 * opens only six HTTP/1.1 connections to a host.
 */
export function followEvents(): () => void {
  const position: Position = {};
  let running = new AbortController();
  const update = () => {
    running.abort();
    running = new AbortController();
    if (!document.hidden) void follow(position, running.signal);
  };
  document.addEventListener("visibilitychange", update);
  update();
  return () => {
    document.removeEventListener("visibilitychange", update);
    running.abort();
  };
}

interface Position {
  /** The ID after which the stream resumes. */
  after?: string;
}

async function follow(position: Position, stop: AbortSignal) {
  connection.set("connecting");
  for (let failures = 0; ; failures++) {
    await readStream(position, stop, () => (failures = 0)).catch(() => {}); // every failure leads to a retry
    if (stop.aborted) return;
    connection.set("disconnected");
    await new Promise((resolve) => setTimeout(resolve, Math.min(500 * 2 ** failures, 5000)));
    if (stop.aborted) return;
  }
}

async function readStream(position: Position, stop: AbortSignal, onOpen: () => void) {
  const attempt = new AbortController();
  const { signal } = attempt;
  const abort = () => attempt.abort();
  stop.addEventListener("abort", abort);
  let watchdog = setTimeout(abort, quietLimitMs);
  try {
    position.after ??= String((await request<EventPage>("GET", "/v1/events?since=0s&stale=true", { signal })).next);
    const response = await send("GET", `/v1/events/stream?after=${position.after}`, { signal });
    const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    onOpen();
    connection.set("live");
    for (let rest = ""; ;) {
      const { value, done } = await reader.read();
      if (done) return;
      clearTimeout(watchdog);
      watchdog = setTimeout(abort, quietLimitMs);
      const messages = (rest + value).split("\n\n");
      rest = messages.pop()!;
      for (const message of messages) deliver(message, position);
    }
  } finally {
    clearTimeout(watchdog);
    stop.removeEventListener("abort", abort);
    abort();
  }
}

// A "missed" message needs no handling: all queries refresh whenever the stream opens.
function deliver(message: string, position: Position) {
  const lines = message.split("\n");
  const field = (name: string) => lines.find((line) => line.startsWith(name + ": "))?.slice(name.length + 2);
  const data = field("data");
  position.after = field("id") ?? position.after;
  if (data && !field("event")) lastEvent.set(JSON.parse(data));
}
