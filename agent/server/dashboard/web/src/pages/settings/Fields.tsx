import { Plus, X } from "lucide-preact";
import { path, reword, titleOf, useAccess, useQuery, useStatus } from "../../api";
import type { Network, Project, Setting, Volume } from "../../api";
import { sentence } from "../../format";
import { Button, Checkbox, Field, SelectField, TextField } from "../../kit";
import { href } from "../../router";
import { linesOf, type Values } from "./model";

interface Look {
  /** Replaces the help of the table, which describes a flag. The empty string shows none. */
  hint?: string;
  placeholder?: string;
  /** The values other than the unset one. */
  choices?: string[];
}

const noLimit = { hint: "", placeholder: "no limit" };
const off = { hint: "", placeholder: "off" };

/** A setting that is not listed gets a text field with its help. */
const looks: Record<string, Look> = {
  name: { hint: "" },
  hostname: { hint: "", placeholder: "its name" },
  description: { hint: "" },
  labels: { hint: "One in each line.", placeholder: "tier=web" },
  ram: noLimit,
  cpus: noLimit,
  disk: noLimit,
  swap: { hint: "In addition to the memory.", placeholder: "none" },
  guarantee: { hint: "Even on an overcommitted host.", placeholder: "none" },
  ram_soft: { ...off, hint: "Memory above it is reclaimed." },
  cpuunits: { hint: "1024 is normal." },
  cpu_count: { hint: "", placeholder: "automatic" },
  cpu_mask: { hint: "Such as 0-3,8.", placeholder: "automatic" },
  numa: { hint: "Such as 0,1.", placeholder: "any" },
  pids: { ...noLimit, hint: "Threads count too." },
  inodes: { hint: "", placeholder: "one per 8K of disk" },
  io_weight: { hint: "From 1 to 1000.", placeholder: "100" },
  read_rate: { ...noLimit, hint: "Per second, such as 50M." },
  write_rate: { ...noLimit, hint: "Per second, such as 50M." },
  read_iops: noLimit,
  write_iops: noLimit,
  disk_soft: { ...off, hint: "An event reports a size above it." },
  inodes_soft: { ...off, hint: "An event reports more files." },
  open_files_soft: off,
  sockets_soft: off,
  network: { hint: "" },
  ip: { hint: "auto, dhcp, none, or addresses with commas.", placeholder: "auto" },
  mac: { hint: "" },
  nic: { hint: "One in each line.", placeholder: "eth1,network=inner,ip=auto" },
  publish: { hint: "One in each line: the port of the hosts, then that of the container.", placeholder: "8080:80" },
  nameserver: { hint: "Up to three, one in each line. Empty: those of the cluster." },
  searchdomain: { hint: "One in each line. Empty: those of the cluster." },
  net_in: { ...noLimit, hint: "Such as 100mbit." },
  net_out: { ...noLimit, hint: "Such as 100mbit." },
  firewall: {
    hint: "One in each line; the first match decides. “deny else” drops all other incoming traffic.",
    placeholder: "allow tcp/22\ndeny out tcp/25\ndeny else",
  },
  allow_source: { hint: "More addresses and subnets that it may send from.", placeholder: "10.8.0.0/24" },
  filter_off: { hint: "They may send from any MAC and IP address.", placeholder: "eth0" },
  bind: { hint: "One in each line. Add :ro or :shared if needed.", placeholder: "/srv/data:/data" },
  env: { hint: "One in each line.", placeholder: "KEY=value" },
  entrypoint: { hint: "One argument in each line. Empty: that of the image." },
  command: { hint: "One argument in each line. Empty: that of the image." },
  user: { hint: "", placeholder: "that of the image" },
  workdir: { hint: "", placeholder: "that of the image" },
  stop_signal: { hint: "", placeholder: "that of the image" },
  onboot: { hint: "", choices: ["yes", "no"] },
  restart: { hint: "", choices: ["always", "no"] },
  bootorder: { hint: "Higher values start earlier." },
  sleep_after: { hint: "Idle time, such as 15m. A packet wakes it." },
  wake_every: { hint: "Such as 1h, for a scheduler other than cron and systemd." },
  wake_on: { hint: "Ports, such as tcp/443.", placeholder: "all" },
  disabled: { hint: "A stopped container then cannot start." },
  ha: { hint: "A standby on another host takes over if its host fails." },
  rpo: { hint: "How far the standby may be behind, such as 30s." },
  max_lag: { hint: "Beyond it, a person must fail over.", placeholder: "six times the RPO" },
  pin: { hint: "Plans then cannot migrate it." },
  max_downtime: { hint: "For plans, such as 300ms." },
  window: { hint: "In UTC, such as sat,sun 22:00-04:00." },
  constraint: { hint: "What its host must match, one in each line.", placeholder: "zone=a,b" },
  affinity: { hint: "What to prefer or avoid, with a weight from -100 to 100.", placeholder: "group=web:-50" },
  group: { hint: "" },
  max_per_host: { ...noLimit, hint: "Containers of the group." },
  max_per_zone: { ...noLimit, hint: "Containers of the group." },
  policy: { hint: "With none, that of the cluster.", choices: ["spread", "pack", "balanced"] },
  priority: { hint: "From -1000 to 1000." },
  preempt: { hint: "How it displaces lower priorities.", choices: ["offline", "never"] },
  net_reserved: { hint: "For placement; it limits no traffic.", placeholder: "none" },
};

/** The limits that most users choose. Their fields share one row. */
export const sizes = ["cpus", "ram", "disk"];

/** Returns a filter for the settings that the user may change. Some features are open to a project. */
export function useMayChange() {
  const { operate, cluster, admin } = useAccess();
  return ({ key, scope }: Setting) =>
    operate && (admin || scope === "project" || (scope === "cluster" && cluster) || key === "feature");
}

interface Bound {
  value: string;
  onChange: (value: string) => void;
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
  const networks = useQuery<Network[]>(key === "network" ? path`/v1/networks?project=${project}` : null).data?.filter(
    (n) => !rules || n.project === project || rules.networks?.some((grant) => grant.network === n.name),
  );
  const hosts = useStatus().data?.hosts?.filter((host) => !host.witness);
  const named = key === "network" ? networks : key === "pin" ? hosts : undefined;
  const choices = look.choices ?? named?.map(({ name }) => name!);
  if (key === "volume") return <VolumeMounts project={project} {...bound} />;
  if (key === "feature") return <Features {...bound} />;
  if (kind === "boolean") {
    return <Checkbox {...field} value={!!bound.value} onChange={(on) => bound.onChange(on ? "true" : "")} />;
  }
  if (locked?.includes(key)) {
    return <Lines {...field} disabled hint="An entry is empty or has several lines. Use the command line." />;
  }
  if (list) return <Lines {...field} placeholder={look.placeholder} />;
  if (!choices) return <TextField {...field} placeholder={look.placeholder ?? unset} />;
  const others = [...new Set([...choices, bound.value])].filter((choice) => choice && choice !== unset);
  return <SelectField {...field} options={[{ value: "", label: unset ?? "" }, ...others]} />;
}

/** Each line of the value is NAME:PATH[:ro]. */
function VolumeMounts({ project, value, onChange }: Bound & { project: string }) {
  const all = useQuery<Volume[]>(path`/v1/volumes?project=${project}`).data;
  const names = all?.filter((v) => v.project === project).map((v) => v.name) ?? [];
  const mounts = value
    .split("\n")
    .filter(Boolean)
    .map((line) => {
      const [, name, where, ro] = line.match(/^([^:]*):?(.*?)(:ro)?$/)!;
      return { name, where, ro: !!ro };
    });
  const set = (next: typeof mounts) => onChange(next.map((m) => `${m.name}:${m.where}${m.ro ? ":ro" : ""}`).join("\n"));
  const free = names.find((name) => !mounts.some((mount) => mount.name === name)) ?? names[0];
  return (
    <fieldset class="stack">
      <legend>Volumes</legend>
      {mounts.map((mount, i) => {
        const change = (part: Partial<typeof mount>) => set(mounts.map((m) => (m === mount ? { ...m, ...part } : m)));
        return (
          <div key={i} class="mount">
            <SelectField
              hideLabel
              label="Volume"
              options={[...new Set([...names, mount.name])]}
              value={mount.name}
              onChange={(name) => change({ name })}
            />
            <TextField hideLabel label="Path" value={mount.where} onChange={(where) => change({ where })} />
            <Checkbox label="Read-only" value={mount.ro} onChange={(ro) => change({ ro })} />
            <Button
              small
              kind="quiet"
              icon={X}
              label={`Detach ${mount.name}`}
              onClick={() => set(mounts.filter((m) => m !== mount))}
            />
          </div>
        );
      })}
      {free ? (
        <div>
          <Button small icon={Plus} onClick={() => set([...mounts, { name: free, where: `/mnt/${free}`, ro: false }])}>
            Attach a volume
          </Button>
        </div>
      ) : (
        <p class="muted">
          The project has no volumes. <a href={href("volumes")}>Create one</a> first.
        </p>
      )}
    </fieldset>
  );
}

const features = {
  nesting: "Run Docker or podman in it.",
  tun: "Run a VPN in it.",
  fuse: "Mount file systems with FUSE.",
  "dhcp-server": "Answer DHCP requests on its network.",
  "full-sandboxes": "Relax no service sandbox, even if it blocks live migration.",
};

/** The features that the users of a project may turn on. */
const projectFeatures = ["nesting", "full-sandboxes"];

/** Each line of the value is a feature or the path of a device. */
function Features({ value, onChange }: Bound) {
  const { cluster, admin } = useAccess();
  const lines = value ? value.split("\n") : [];
  const on = lines.filter((line) => Object.hasOwn(features, line));
  const devices = lines.filter((line) => !on.includes(line)).join("\n");
  const set = (on: string[], devices: string) => onChange([...on, ...(devices ? [devices] : [])].join("\n"));
  return (
    <>
      <fieldset class="columns pairs">
        <legend>Features</legend>
        {Object.entries(features).map(([name, hint]) => (
          <Checkbox
            key={name}
            label={name}
            hint={hint}
            disabled={!cluster && !projectFeatures.includes(name) && !on.includes(name)}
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
