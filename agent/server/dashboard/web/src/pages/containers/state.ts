import type { Container } from "../../api";
import type { Access } from "../../api/access";

/** Reports whether the container has processes. */
export const isRunning = ({ state, desired }: Container) =>
  state === "running" || (state === "migrating" && desired === "running");

/** Reports whether the container serves requests, for which it may have to wake. */
export const isUp = (container: Container) => isRunning(container) || container.state === "sleeping";

export const canStart = ({ state }: Container) => ["stopped", "failed", "suspended"].includes(state);

export const canStop = ({ state, desired }: Container) => desired === "running" && state !== "migrating";

/**
 * Returns whether the user may use a container, change it, and reach its files. The users of a project can do none of
 * that with a disabled one. Only an administrator can enter one with a directory or a device of its host.
 */
export function rightsOn({ disabled, bind, volume, feature }: Container, access: Access) {
  const use = access.use && (access.cluster || !disabled);
  const names = [...(volume ?? []).map((mount) => mount.source), ...(feature ?? [])];
  const reachesHost = !!bind?.length || names.some((name) => name?.startsWith("/"));
  return { use, operate: use && access.operate, enter: use && (access.admin || !reachesHost) };
}

/** Returns the addresses without their prefix lengths. */
export const addressesOf = (container: Container) => (container.addresses ?? []).map((cidr) => cidr.split("/")[0]);

/** Returns the published ports with the address to connect to, such as 192.0.2.10:30000→22. */
export function portsOf({ publish, published_at: at }: Container) {
  const prefix = !at ? "" : at.includes(":") ? `[${at}]:` : `${at}:`;
  return (publish ?? []).map(({ host, container, proto, count = 1 }) => {
    const span = (first = 0) => (count > 1 ? `${first}-${first + count - 1}` : first);
    return `${prefix}${span(host)}→${span(container)}${proto === "udp" ? "/udp" : ""}`;
  });
}
