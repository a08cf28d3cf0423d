// What applies to a container while one of its settings has no value.
import type { Container, Network, Setting, Template } from "../../api";
import { duration } from "../../format";

const all = (text: string, keys: string) => Object.fromEntries(keys.split(/\s+/).map((key) => [key, text]));

const meanings: Record<string, string> = {
  ...all("no limit", "ram cpus disk pids read_rate write_rate read_iops write_iops net_in net_out"),
  ...all("no limit", "max_per_host max_per_zone max_downtime"),
  ...all("off", "ram_soft disk_soft inodes_soft open_files_soft sockets_soft"),
  ...all("none", "swap guarantee net_reserved"),
  ...all("that of the image", "entrypoint command user workdir stop_signal"),
  hostname: "its name",
  storage: "local",
  cpuunits: "1024",
  cpu_count: "automatic",
  cpu_mask: "chosen by the host",
  numa: "any",
  inodes: "one per 8K of disk",
  io_weight: "100",
  nameserver: "the cluster's DNS",
  searchdomain: "vz",
  policy: "that of the cluster",
  max_lag: "six times the RPO",
};

/** Says what applies to any container without a value. */
export const meaningOfUnset = ({ key, kind, unset }: Setting) =>
  meanings[key] ?? (kind === "boolean" ? "no" : unset || "none");

/** What the defaults of one container depend on. A project's user cannot read the policy. */
export interface Surroundings {
  container: Container;
  template?: Template;
  /** The default network. */
  network?: Network;
  policy?: string;
}

/** Returns the value that applies to one container, or what the lack of a value means. */
export function defaultOf(setting: Setting, { container: c, template, network, policy }: Surroundings): string {
  const image = template && (template.image ?? {});
  const runsInit = image && !(c.entrypoint ?? c.command ?? image.entrypoint ?? image.command);
  const known: Record<string, string | number | undefined> = {
    hostname: c.name,
    network: network?.pools?.length && `default (${network.pools.map(({ prefix }) => prefix).join(", ")})`,
    mac: c.mac,
    cpu_count: c.cpu_mask ? "those of the mask" : Math.ceil(c.cpus ?? 0) || "all",
    policy,
    max_lag: c.ha?.rpo_ms && duration(6 * c.ha.rpo_ms),
    env: Object.entries(image?.env ?? {})
      .map((pair) => pair.join("="))
      .join("\n"),
    entrypoint: image && ((runsInit ? template.init : image.entrypoint)?.join("\n") ?? "none"),
    command: image && (c.entrypoint ? "none" : (image.command?.join("\n") ?? "none")),
    user: image && (image.user ?? "root"),
    workdir: image && (image.workdir ?? "/"),
    stop_signal: runsInit ? "that of the init system" : image && (image.stop_signal ?? "SIGTERM"),
  };
  return String(known[setting.key] || meaningOfUnset(setting));
}
