import type { Container } from "../../api";

/** Reports whether the container has processes. */
export const isRunning = ({ state, desired }: Container) =>
  state === "running" || (state === "migrating" && desired === "running");

/** Reports whether the container serves requests, for which it may have to wake. */
export const isUp = (container: Container) => isRunning(container) || container.state === "sleeping";

export const canStart = ({ state }: Container) => ["stopped", "failed", "suspended"].includes(state);

export const canStop = ({ state, desired }: Container) => desired === "running" && state !== "migrating";

/** Returns the addresses without their prefix lengths. */
export const addressesOf = (container: Container) => (container.addresses ?? []).map((cidr) => cidr.split("/")[0]);

export const portsOf = ({ publish }: Container) =>
  (publish ?? []).map(({ host, container, proto }) => `${host}→${container}${proto === "udp" ? "/udp" : ""}`);
