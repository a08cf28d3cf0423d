// The names of the API's fields in forms, and messages that use these names instead of flags.
import { sentence } from "../format";

const titles: Record<string, string> = {
  ram: "Memory",
  guarantee: "Guaranteed memory",
  ram_soft: "Soft memory limit",
  cpus: "CPUs",
  cpuunits: "CPU weight",
  cpu_count: "Visible CPUs",
  cpu_mask: "CPU mask",
  numa: "NUMA nodes",
  pids: "Processes",
  inodes: "Files",
  disk_soft: "Disk warning",
  inodes_soft: "Files warning",
  open_files_soft: "Open files warning",
  sockets_soft: "Sockets warning",
  io_weight: "I/O weight",
  read_iops: "Read IOPS",
  write_iops: "Write IOPS",
  ip: "Addresses",
  ip_add: "Addresses",
  ip_del: "Addresses",
  mac: "MAC address",
  nic: "More interfaces",
  nic_add: "More interfaces",
  nic_del: "More interfaces",
  publish: "Published ports",
  unpublish: "Published ports",
  firewall: "Firewall rules",
  allow_source: "Allowed sources",
  filter_off: "Unfiltered interfaces",
  nameserver: "Name servers",
  searchdomain: "Search domains",
  net_in: "Incoming bandwidth",
  net_out: "Outgoing bandwidth",
  bind: "Host directories",
  volume: "Volumes",
  feature: "Features",
  label: "Labels",
  env: "Environment",
  unset_env: "Environment",
  entrypoint: "Entry point",
  workdir: "Working directory",
  onboot: "Start with the host",
  bootorder: "Boot order",
  restart: "Restart policy",
  constraint: "Constraints",
  affinity: "Affinities",
  policy: "Placement policy",
  preempt: "Preemption",
  net_reserved: "Reserved bandwidth",
  pin: "Pinned to",
  max_downtime: "Downtime limit",
  window: "Migration window",
  ha: "Highly available",
  rpo: "RPO",
  max_lag: "Maximum lag",
  ssh_keys: "SSH keys",
  password: "Root password",
  keep: "Paths to keep",
  rm: "Move to the trash when it ends",
};

/** The keys whose title is the key itself. Any other word with two dashes may be the flag of another program. */
const plain = new Set(
  `template swap disk read_rate write_rate network name hostname labels description command user stop_signal
  sleep_after wake_every wake_on disabled group max_per_host max_per_zone priority stay host project size user_data
  wait_for_capacity expires`.split(/\s+/),
);

/** Returns the label of the field for a key of the API. */
export const titleOf = (key: string) => titles[key] ?? sentence(key.replaceAll("_", " "));

function fieldFor(flag: string): string | undefined {
  const key = flag.replaceAll("-", "_");
  return Object.hasOwn(titles, key) || plain.has(key) ? `“${titleOf(key)}”` : undefined;
}

const pages: Record<string, string> = {
  "": "Containers",
  template: "Templates",
  host: "Hosts",
  network: "Networks",
  volume: "Volumes",
  project: "Projects",
  user: "Users",
};

function replaceCommand(command: string): string {
  const list = command.match(/^'vzcluster (?:(\w+) )?ls'$/);
  if (list && pages[list[1] ?? ""]) return `the ${pages[list[1] ?? ""]} page`;
  const field = fieldFor(command.match(/^'vzcluster set \S+ --([\w-]+)(?:[ =]\S+)?'$/)?.[1] ?? "");
  return field ? `the setting ${field}` : command;
}

/** Rewrites a message of the API, so that it names fields and pages. A command that has neither stays as it is. */
export function reword(text: string): string {
  return text
    .replace(/^invalid request: (\w+): /, (all, key) => (fieldFor(key) ? `${titleOf(key)}: ` : all))
    .replace(/(\brun )?('vzcluster [^']*')|"[^"]*"|(?<![\w-])--([a-z][a-z-]*)/g, (all, run, command, flag) => {
      if (!command) return (flag && fieldFor(flag)) || all;
      const replaced = replaceCommand(command);
      return replaced === command ? all : (run ? "use " : "") + replaced;
    });
}
