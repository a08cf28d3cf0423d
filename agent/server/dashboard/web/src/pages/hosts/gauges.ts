// The figures of a host that the pages show. Nothing here touches the page or the API.
import type { Container, Host, Policy } from "../../api";

export type Resource = "ram" | "cpus" | "disk";

/** One resource of a host, in bytes or cores. `usable` is 0 if the use is unknown. */
export type Gauge = Record<"reserved" | "offer" | "used" | "usable", number>;

/**
 * Returns the reservations and the use of a host. The offer includes overcommit, unless the cluster reserves by demand:
 * a demand counts against the real capacity.
 */
export function gaugesOf(host: Host): Record<Resource, Gauge> {
  const { capacity, reserve, by_demand } = host;
  const reserved = by_demand?.reserved ?? host.reserved;
  const real = (key: "ram" | "milli_cpu") => (capacity[key] ?? 0) - (reserve?.[key] ?? 0);
  return {
    ram: {
      reserved: reserved.ram ?? 0,
      offer: by_demand ? real("ram") : host.offered_ram,
      used: host.used_ram,
      usable: host.usable_ram,
    },
    cpus: {
      reserved: (reserved.milli_cpu ?? 0) / 1000,
      offer: (by_demand ? real("milli_cpu") : host.offered_cpu) / 1000,
      used: host.used_cpu / 1000,
      usable: host.alive ? (capacity.milli_cpu ?? 0) / 1000 : 0,
    },
    disk: {
      reserved: host.reserved.disk ?? 0,
      offer: host.offered_disk,
      used: host.used_disk,
      usable: host.usable_disk,
    },
  };
}

/** Returns what a container takes from the offer of gaugesOf, in bytes and cores. */
export function sizeOf(c: Container, policy?: Policy): { ram?: number; cpus?: number } {
  if (!policy?.reserve_by_demand) return { ram: c.ram, cpus: c.cpus };
  const demand = c.reserved_demand;
  return {
    ram: ((demand?.ram ?? c.ram ?? 0) * 100) / (policy.ram_percent || 100),
    cpus: ((demand ? demand.milli_cpu / 1000 : (c.cpus ?? 0)) * 100) / (policy.cpu_percent || 100),
  };
}
