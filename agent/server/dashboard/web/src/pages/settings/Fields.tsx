import { path, reword, titleOf, useAccess, useQuery, useStatus } from "../../api";
import type { Network, Project, Setting } from "../../api";
import { sentence } from "../../format";
import { Checkbox, Field, SelectField, TextField } from "../../kit";
import { StorageField } from "../resources/storage";
import { meaningOfUnset } from "./defaults";
import { linesOf, type Values } from "./model";
import { FirewallTable, InterfaceTable, PortTable, VolumeTable, type Bound } from "./Tables";

interface Look {
  /** Replaces the help of the table, which describes a flag. The empty string shows none. */
  hint?: string;
  /** An example. Without one, the field shows what applies while it is empty. */
  placeholder?: string;
  /** The values other than the unset one. */
  choices?: string[];
}

const plain = { hint: "" };

/** A setting that is not listed gets a text field with its help. */
const looks: Record<string, Look> = {
  name: plain,
  hostname: plain,
  description: plain,
  labels: { hint: "One in each line.", placeholder: "tier=web" },
  ram: plain,
  cpus: plain,
  disk: plain,
  swap: { hint: "In addition to the memory." },
  guarantee: { hint: "Even on an overcommitted host." },
  ram_soft: { hint: "Memory above it is reclaimed." },
  cpuunits: { hint: "1024 is normal." },
  cpu_count: plain,
  cpu_mask: { hint: "Such as 0-3,8." },
  numa: { hint: "Such as 0,1." },
  pids: { hint: "Threads count too." },
  inodes: plain,
  io_weight: { hint: "From 1 to 1000." },
  read_rate: { hint: "Per second, such as 50M." },
  write_rate: { hint: "Per second, such as 50M." },
  read_iops: plain,
  write_iops: plain,
  disk_soft: { hint: "An event reports a size above it." },
  inodes_soft: { hint: "An event reports more files." },
  open_files_soft: plain,
  sockets_soft: plain,
  network: plain,
  ip: { hint: "auto, dhcp, none, or addresses with commas.", placeholder: "auto" },
  mac: plain,
  nameserver: { hint: "Up to three, one in each line. Empty: those of the cluster." },
  searchdomain: { hint: "One in each line. Empty: those of the cluster." },
  net_in: { hint: "Such as 100mbit." },
  net_out: { hint: "Such as 100mbit." },
  allow_source: { hint: "More addresses and subnets that it may send from.", placeholder: "10.8.0.0/24" },
  filter_off: { hint: "They may send from any MAC and IP address.", placeholder: "eth0" },
  bind: { hint: "One in each line. Add :ro or :shared if needed.", placeholder: "/srv/data:/data" },
  env: { hint: "One in each line.", placeholder: "KEY=value" },
  entrypoint: { hint: "One argument in each line. Empty: that of the image." },
  command: { hint: "One argument in each line. Empty: that of the image." },
  user: plain,
  workdir: plain,
  stop_signal: plain,
  onboot: { hint: "", choices: ["yes", "no"] },
  restart: { hint: "", choices: ["always", "no"] },
  bootorder: { hint: "Higher values start earlier." },
  sleep_after: { hint: "Idle time, such as 15m. A packet wakes it." },
  wake_every: { hint: "Such as 1h, for a scheduler other than cron and systemd." },
  wake_on: { hint: "Ports, such as tcp/443.", placeholder: "all" },
  disabled: { hint: "A stopped container then cannot start." },
  ha: { hint: "A standby on another host takes over if its host fails." },
  rpo: { hint: "How far the standby may be behind, such as 30s." },
  max_lag: { hint: "Beyond it, a person must fail over." },
  pin: { hint: "Plans then cannot migrate it." },
  max_downtime: { hint: "For plans, such as 300ms." },
  window: { hint: "In UTC, such as sat,sun 22:00-04:00." },
  constraint: { hint: "What its host must match, one in each line.", placeholder: "zone=a,b" },
  affinity: { hint: "What to prefer or avoid, with a weight from -100 to 100.", placeholder: "group=web:-50" },
  group: plain,
  max_per_host: { hint: "Containers of the group." },
  max_per_zone: { hint: "Containers of the group." },
  policy: { hint: "", choices: ["spread", "pack", "balanced"] },
  priority: { hint: "From -1000 to 1000." },
  preempt: { hint: "How it displaces lower priorities.", choices: ["offline", "never"] },
  net_reserved: { hint: "For placement; it limits no traffic." },
};

/** The limits that most users choose. Their fields share one row. */
export const sizes = ["cpus", "ram", "disk"];

/** Returns a filter for the settings that the user may change. Some features are open to a project. */
export function useMayChange() {
  const { operate, cluster, admin } = useAccess();
  return ({ key, scope }: Setting) =>
    operate && (admin || scope === "project" || (scope === "cluster" && cluster) || key === "feature");
}

interface LinesProps extends Bound {
  label: string;
  hint?: string;
  placeholder?: string;
  disabled?: boolean;
}

/** A text area that grows with its lines. */
export function Lines({ value, onChange, placeholder = "", ...field }: LinesProps) {
  return (
    <Field {...field}>
      {(attributes) => (
        <textarea
          {...attributes}
          class="mono"
          wrap="off"
          rows={Math.min(10, Math.max(2, (value || placeholder).split("\n").length))}
          value={value}
          placeholder={placeholder}
          autocapitalize="off"
          spellcheck={false}
          onInput={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}

interface FieldsProps {
  settings: Setting[];
  project: string;
  bind: (key: keyof Values) => Bound;
  /** The keys of lists that lines cannot hold. */
  locked?: string[];
}

/** The fields of some settings: the short ones side by side, and the others below them. */
export function SettingFields({ settings, project, bind, locked }: FieldsProps) {
  const fields = (keep: (setting: Setting) => unknown) =>
    settings
      .filter(keep)
      .map((s) => <SettingField key={s.key} {...{ project }} setting={s} locked={locked} {...bind(s.key)} />);
  const short = fields((s) => !s.list && s.kind !== "boolean");
  return (
    <>
      {fields((s) => s.key === "ha")}
      {short.length > 0 && <div class={settings[0].key === sizes[0] ? "columns sizes" : "columns pairs"}>{short}</div>}
      {fields((s) => s.key === "volume" || s.key === "publish")}
      {fields((s) => (s.list || s.kind === "boolean") && !["ha", "volume", "publish"].includes(s.key))}
    </>
  );
}

function SettingField(props: Bound & { setting: Setting; project: string; locked?: string[] }) {
  const { setting, project, locked, ...bound } = props;
  const { key, kind, list, unset, help } = setting;
  const { hint = sentence(reword(help.replace(/ \(repeatable\)|repeatable; /, ""))) + ".", ...look } = looks[key] ?? {};
  const rules = useQuery<Project[]>("/v1/projects").data?.find(({ name }) => name === project);
  const most = rules?.maxima?.[key];
  const field = { label: titleOf(key), hint: most ? `At most ${most} in this project. ${hint}` : hint, ...bound };
  const networks = useQuery<Network[]>(
    ["network", "nic"].includes(key) ? path`/v1/networks?project=${project}` : null,
  ).data?.filter((n) => !rules || n.project === project || rules.networks?.some((grant) => grant.network === n.name));
  const hosts = useStatus().data?.hosts?.filter((host) => !host.witness);
  const named = key === "network" ? networks : key === "pin" ? hosts : undefined;
  const choices = look.choices ?? named?.map(({ name }) => name!);
  if (key === "firewall") return <FirewallTable {...bound} />;
  if (key === "publish") return <PortTable granted={rules?.ports} {...bound} />;
  if (key === "nic") return <InterfaceTable networks={networks?.map(({ name }) => name!) ?? []} {...bound} />;
  if (key === "storage") return <StorageField project={project} {...bound} />;
  if (key === "volume") return <VolumeTable project={project} {...bound} />;
  if (key === "feature") return <Features nesting={rules?.nesting} {...bound} />;
  if (kind === "boolean") {
    return <Checkbox {...field} value={!!bound.value} onChange={(on) => bound.onChange(on ? "true" : "")} />;
  }
  if (locked?.includes(key)) {
    return <Lines {...field} disabled hint="An entry is empty or has several lines. Use the command line." />;
  }
  if (list) return <Lines {...field} placeholder={look.placeholder} />;
  if (!choices) return <TextField {...field} placeholder={look.placeholder ?? meaningOfUnset(setting)} />;
  const others = [...new Set([...choices, bound.value])].filter((choice) => choice && choice !== unset);
  return <SelectField {...field} options={[{ value: "", label: meaningOfUnset(setting) }, ...others]} />;
}

const features = {
  nesting: "Run Docker or podman in it.",
  tun: "Run a VPN in it.",
  fuse: "Mount file systems with FUSE.",
  "dhcp-server": "Answer DHCP requests on its network.",
  "full-sandboxes": "Relax no service sandbox, even if it blocks live migration.",
};

/** Each line of the value is a feature or the path of a device. */
function Features({ nesting, value, onChange }: Bound & { nesting?: boolean }) {
  const { cluster, admin } = useAccess();
  const lines = value ? value.split("\n") : [];
  const on = lines.filter((line) => Object.hasOwn(features, line));
  const offered = (name: string) =>
    cluster || on.includes(name) || name === "full-sandboxes" || (name === "nesting" && nesting);
  const devices = lines.filter((line) => !on.includes(line)).join("\n");
  const set = (on: string[], devices: string) => onChange([...on, ...(devices ? [devices] : [])].join("\n"));
  return (
    <>
      <fieldset class="columns pairs">
        <legend>Features</legend>
        {Object.entries(features)
          .filter(([name]) => offered(name))
          .map(([name, hint]) => (
            <Checkbox
              key={name}
              label={name}
              hint={hint}
              value={on.includes(name)}
              onChange={(checked) => set(checked ? [...on, name] : on.filter((other) => other !== name), devices)}
            />
          ))}
      </fieldset>
      {admin && (
        <Lines label="Devices" placeholder="/dev/ttyUSB0" value={devices} onChange={(devices) => set(on, devices)} />
      )}
    </>
  );
}

export const noRootAccess = { ssh_keys: "", password: "" };

/** Returns the fields of a request for the values of RootAccessFields. */
export const rootAccessOf = ({ ssh_keys, password }: typeof noRootAccess) => ({
  ssh_keys: linesOf(ssh_keys),
  password,
});

export function RootAccessFields({ bind }: { bind: (key: keyof typeof noRootAccess) => Bound }) {
  const password = bind("password");
  return (
    <>
      <Lines
        label={titleOf("ssh_keys")}
        hint="Public keys for root, one in each line."
        placeholder="ssh-ed25519 AAAA…"
        {...bind("ssh_keys")}
      />
      <Field label={titleOf("password")} hint="For the console. By default, an SSH server accepts only keys for root.">
        {(attributes) => (
          <input
            {...attributes}
            type="password"
            autocomplete="new-password"
            value={password.value}
            onInput={(event) => password.onChange(event.currentTarget.value)}
          />
        )}
      </Field>
    </>
  );
}
