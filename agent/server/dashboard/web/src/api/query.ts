import { useEffect, useMemo } from "preact/hooks";
import { Store, useStore } from "../store";
import { api, changes, type APIError } from "./request";
import type { Status } from "./schema";
import { connection, lastEvent } from "./stream";
import { token } from "./token";

/** The state of a GET request. After a failed refresh, it has both the old data and the error. */
export interface Query<T> {
  data?: T;
  error?: APIError;
  /** The current request has had no answer for some seconds. A host that has lost power closes no connection. */
  overdue?: boolean;
  refresh(): void;
}

export interface QueryOptions {
  /** Milliseconds between refreshes without an event, for values such as usage. The default is 15 seconds. */
  every?: number;
  /** Ignores events and changes, for a measurement that is costly or needs even intervals. */
  timerOnly?: boolean;
}

const minimumPauseMs = 200;
const overdueMs = 4000;
const timeoutMs = 30_000;

/** One address, shared by all components that show it. It has at most one request in flight. */
class Resource {
  readonly state: Store<Query<unknown>> = new Store({ refresh: () => this.refresh() });
  readonly watchers = new Set<Required<QueryOptions>>();
  private timer?: number;
  private busy = false;
  private outdated = false;

  constructor(private address: string) {}

  watch(watcher: Required<QueryOptions>): () => void {
    this.watchers.add(watcher);
    this.refresh();
    return () => void this.watchers.delete(watcher);
  }

  refresh() {
    this.outdated = true;
    if (!this.busy && this.watchers.size > 0 && !document.hidden) void this.load();
  }

  private async load() {
    clearTimeout(this.timer);
    this.busy = true;
    this.outdated = false;
    const started = performance.now();
    const { data, refresh } = this.state.value;
    const watchdog = setTimeout(() => this.state.set({ ...this.state.value, overdue: true }), overdueMs);
    try {
      this.state.set({ data: await api.get(this.address, AbortSignal.timeout(timeoutMs)), refresh });
    } catch (thrown) {
      const error = thrown as APIError;
      this.state.set({ data: ["not_found", "denied"].includes(error.code) ? undefined : data, error, refresh });
    }
    clearTimeout(watchdog);
    // The pause combines a burst of events into one request. It is longer for an answer that was slow.
    const pause = Math.min(Math.max(minimumPauseMs, performance.now() - started), 2000);
    await new Promise((resolve) => setTimeout(resolve, pause));
    this.busy = false;
    if (this.outdated) return this.refresh();
    if (this.watchers.size === 0) return;
    const every = Math.min(...[...this.watchers].map((watcher) => watcher.every));
    this.timer = setTimeout(() => this.refresh(), every - pause);
  }
}

const resources = new Map<string | null, Resource>();
const cacheSize = 50;

function resourceFor(address: string | null): Resource {
  const resource = resources.get(address) ?? new Resource(address ?? "");
  resources.delete(address); // the map keeps the order of use
  for (const [key, old] of resources) {
    if (resources.size >= cacheSize && old.watchers.size === 0) resources.delete(key);
  }
  resources.set(address, resource);
  return resource;
}

/** Reads an address, and again after every event and every change. With null, it reads nothing. */
export function useQuery<T>(
  address: string | null,
  { every = 15_000, timerOnly = false }: QueryOptions = {},
): Query<T> {
  const resource = useMemo(() => resourceFor(address), [address]);
  useEffect(() => (address === null ? undefined : resource.watch({ every, timerOnly })), [resource, every, timerOnly]);
  return useStore(resource.state) as Query<T>;
}

/** The hosts, containers and running operations that the user may see. */
export const useStatus = () => useQuery<Status>("/v1/status", { every: 5000 });

function refreshAll() {
  for (const resource of resources.values()) resource.refresh();
}

function refreshAfterChange() {
  for (const resource of resources.values()) {
    if ([...resource.watchers].some(({ timerOnly }) => !timerOnly)) resource.refresh();
  }
}

document.addEventListener("visibilitychange", refreshAll);
connection.subscribe((state) => state === "live" && refreshAll());
changes.subscribe(refreshAfterChange);
// A refused read is an event too. Refreshing after it would repeat the read without end.
lastEvent.subscribe((event) => event?.type !== "request.refused" && refreshAfterChange());
token.subscribe(() => {
  for (const resource of resources.values()) resource.watchers.clear();
  resources.clear();
});
