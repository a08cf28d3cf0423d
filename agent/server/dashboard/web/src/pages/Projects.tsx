import { Boxes, Pause, Pencil, Play, Plus, Shield } from "lucide-preact";
import { api, path, useAccess, useQuery, type Project } from "../api";
import { bytes, cores, count, sizeInput } from "../format";
import { Button, Checkbox, Empty, FormDialog, Loaded, Meter, openDialog, Page, Panel, TextField } from "../kit";
import { SelectField, Badge, confirm, Facts, TextArea, toast, useForm } from "../kit";
import { DeleteButton } from "./resources/shared";
import { parseSize } from "./resources/size";
import { useStoragePools } from "./resources/storage";
import { sizes } from "./settings/Fields";
import { useSettings } from "./settings/Settings";
import { FirewallTable } from "./settings/Tables";

const quotas = [
  { key: "containers", label: "Containers", format: String },
  { key: "cpus", label: "CPUs", format: (n: number) => cores(n * 1000) },
  { key: "ram", label: "Memory", format: bytes },
  { key: "disk", label: "Disk", format: bytes },
  { key: "addresses", label: "Addresses", format: String },
] as const;

export function Projects() {
  const { admin } = useAccess();
  const query = useQuery<Project[]>("/v1/projects");
  const create = admin && (
    <Button kind="primary" icon={Plus} onClick={() => openDialog(<ProjectDialog />)}>
      Create project
    </Button>
  );
  return (
    <Page
      title="Projects"
      description="Quotas count the limits of a project's containers, also of stopped ones."
      actions={create}
    >
      <Loaded query={query}>
        {(projects) =>
          projects.length === 0 ? (
            <Empty icon={Boxes} title="No projects" />
          ) : (
            projects.map((project) => <ProjectPanel key={project.name} project={project} />)
          )
        }
      </Loaded>
    </Page>
  );
}

function ProjectPanel({ project }: { project: Project }) {
  const { name, usage } = project;
  const blocked = usage.containers > 0 && `${name} has ${count(usage.containers, "container")}. Destroy them first.`;
  const actions = useAccess().admin && (
    <>
      <Button
        small
        icon={Pencil}
        label={`Edit quotas of ${name}`}
        onClick={() => openDialog(<ProjectDialog project={project} />)}
      >
        Edit quotas
      </Button>
      <Button
        small
        icon={Shield}
        label={`Edit rules of ${name}`}
        onClick={() => openDialog(<RulesDialog project={project} />)}
      >
        Edit rules
      </Button>
      {name !== "default" && <SuspendButton project={project} />}
      {name !== "default" && (
        <DeleteButton what="project" name={name} address={path`/v1/projects/${name}`} blocked={blocked}>
          This deletes the project, its quotas and its granted ports. The cluster refuses this while the project has
          volumes, templates, networks, users or containers in the trash.
        </DeleteButton>
      )}
    </>
  );
  const notes = [
    project.ports && `Its users may publish the ports ${project.ports}.`,
    project.nesting && "Its users may enable nesting.",
    usage.no_cpu_limit && `Not counted: ${count(usage.no_cpu_limit, "container")} without a CPU limit.`,
    usage.no_disk_limit && `Not counted: ${count(usage.no_disk_limit, "disk")} without a size.`,
  ].filter(Boolean);
  return (
    <Panel title={name} actions={actions}>
      {project.suspension && (
        <p>
          <Badge tone="warn">suspended</Badge> {project.suspension.reason}
        </p>
      )}
      <div class="stats" style={{ gap: "14px 32px" }}>
        {quotas.map(({ key, label, format }) => (
          <Meter
            key={key}
            label={label}
            value={usage[key]}
            max={project[key]}
            text={format(usage[key]) + (project[key] ? ` of ${format(project[key])}` : ", no quota")}
          />
        ))}
      </div>
      <Facts
        items={{
          Networks: grants(project)
            .map((g) => g.network + (g.addresses ? ` (${g.used} of ${g.addresses} addresses)` : ""))
            .join(", "),
          Firewall: project.firewall?.join(", ") || "allows all traffic",
          Defaults: <Defaults key={JSON.stringify([project.defaults, project.maxima])} project={project} />,
          Maxima: pairs(project.maxima).join(", ") || "none",
          "Default storage pool": project.storage,
          "Allowed storage pools": project.allowed_storage?.join(", "),
          "Quotas in storage pools": Object.entries(project.storage_quotas ?? {})
            .map(([pool, quota]) => `${pool} (${bytes(project.storage_usage?.[pool] ?? 0)} of ${quota})`)
            .join(", "),
        }}
      />
      {notes.length > 0 && <small>{notes.join(" ")}</small>}
    </Panel>
  );
}

/** The limits that a new container gets: the usual sizes, and every limit for which the project has a rule. */
function Defaults({ project: { name, defaults, maxima } }: { project: Project }) {
  const ruled = [...sizes, ...Object.keys({ ...defaults, ...maxima })];
  const limits = (useSettings(name).data ?? []).filter((s) => ruled.includes(s.key) && s.default);
  return <>{limits.map((s) => `${s.flag}=${s.default}`).join(", ")}</>;
}

function SuspendButton({ project: { name, suspension } }: { project: Project }) {
  const resume = () =>
    confirm({
      title: `Resume project ${name}?`,
      action: "Resume",
      text: "This starts the containers that ran before, and lets the project's users in again.",
      onSubmit: async () => report(`Resumed ${name}.`, await api.post<Project>(path`/v1/projects/${name}/resume`)),
    });
  return suspension ? (
    <Button small icon={Play} label={`Resume ${name}`} onClick={resume}>
      Resume
    </Button>
  ) : (
    <Button small icon={Pause} label={`Suspend ${name}`} onClick={() => openDialog(<SuspendDialog name={name} />)}>
      Suspend
    </Button>
  );
}

function SuspendDialog({ name }: { name: string }) {
  const [form, bind] = useForm({ reason: "" });
  const submit = async () => {
    await api.post(path`/v1/projects/${name}/suspend`, form);
    toast(`Suspended ${name}.`);
  };
  return (
    <FormDialog title={`Suspend project ${name}?`} action="Suspend" danger onSubmit={submit}>
      <div>This stops the project's containers and locks its users out. No data is deleted.</div>
      <TextField label="Reason" hint="The project's users see this text." {...bind("reason")} />
    </FormDialog>
  );
}

const report = (text: string, { notes = [] }: Project) => toast([text, ...notes.map((note) => `${note}.`)].join(" "));

const grants = (project: Project) => project.networks ?? [];

const pairs = (values: Record<string, string> = {}) =>
  Object.entries(values).map(([key, value]) => `${key.replaceAll("_", "-")}=${value}`);

const lines = (text: string) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** Returns the request that turns `old` into the lines of `text`. An empty value removes a key. */
function changes(label: string, text: string, old: Record<string, string> = {}, form = "LIMIT=VALUE") {
  const values = Object.fromEntries(Object.keys(old).map((key) => [key, ""]));
  for (const line of lines(text)) {
    const [, key, value] = /^([\w-]+)\s*=\s*(\S+)$/.exec(line) ?? [];
    if (!key || !value) throw new Error(`${label}: "${line}" is not of the form ${form}.`);
    values[form === "LIMIT=VALUE" ? key.replaceAll("-", "_") : key] = value;
  }
  return values;
}

function RulesDialog({ project }: { project: Project }) {
  const pools = useStoragePools().map(({ name }) => name);
  const [form, bind] = useForm({
    storage: project.storage ?? "",
    allowed: project.allowed_storage?.join("\n") ?? "",
    quotas: Object.entries(project.storage_quotas ?? {})
      .map((entry) => entry.join("="))
      .join("\n"),
    firewall: project.firewall?.join("\n") ?? "",
    defaults: pairs(project.defaults).join("\n"),
    maxima: pairs(project.maxima).join("\n"),
    networks: grants(project)
      .map((g) => g.network + (g.addresses ? `=${g.addresses}` : ""))
      .join("\n"),
  });
  const submit = async () => {
    const granted: Record<string, number> = {};
    for (const line of lines(form.networks)) {
      const [, network, quota] = /^([^\s=]+)(?:\s*=\s*(\d+))?$/.exec(line) ?? [];
      if (!network) throw new Error(`Networks: "${line}" is not of the form NAME or NAME=NUMBER.`);
      granted[network] = Number(quota ?? 0);
    }
    const changed = await api.patch<Project>(path`/v1/projects/${project.name}`, {
      firewall: lines(form.firewall),
      defaults: changes("Defaults", form.defaults, project.defaults),
      maxima: changes("Maxima", form.maxima, project.maxima),
      storage: form.storage,
      allowed_storage: lines(form.allowed),
      storage_quotas: changes("Quotas in storage pools", form.quotas, project.storage_quotas, "NAME=SIZE"),
      grant_networks: granted,
      revoke_networks: grants(project)
        .map((g) => g.network)
        .filter((network) => !(network in granted)),
    });
    report(`Changed the rules of ${project.name}.`, changed);
  };
  return (
    <FormDialog title={`Rules of ${project.name}`} action="Save" onSubmit={submit}>
      <p class="muted">The project's users cannot get around these rules.</p>
      <FirewallTable {...bind("firewall")} />
      <TextArea label="Defaults" hint="One limit of new containers per line, such as ram=1G." {...bind("defaults")} />
      <TextArea
        label="Maxima"
        hint="One per line, such as net_out=100mbit. Those for bandwidth and I/O lower existing containers at once."
        {...bind("maxima")}
      />
      <TextArea
        label="Networks"
        hint="The networks that the project may use besides its own, one per line. public=4 allows four addresses."
        {...bind("networks")}
      />
      {pools.length > 0 && (
        <>
          <SelectField
            label="Default storage pool"
            options={[{ value: "", label: "none" }, ...pools]}
            {...bind("storage")}
          />
          <TextArea label="Allowed storage pools" hint="One per line. Empty: all." {...bind("allowed")} />
          <TextArea label="Quotas in storage pools" hint="One per line, such as fast=100G." {...bind("quotas")} />
        </>
      )}
    </FormDialog>
  );
}

/** Creates a project, or changes its quotas. */
function ProjectDialog({ project }: { project?: Project }) {
  const [form, bind] = useForm({
    name: project?.name ?? "",
    containers: String(project?.containers || ""),
    cpus: String(project?.cpus || ""),
    ram: sizeInput(project?.ram),
    disk: sizeInput(project?.disk),
    addresses: String(project?.addresses || ""),
    ports: project?.ports ?? "",
    nesting: project?.nesting ?? false,
  });
  const submit = async () => {
    const { name, ports, nesting } = form;
    const values = {
      containers: Number(form.containers),
      cpus: Number(form.cpus),
      ram: parseSize("Memory", form.ram),
      disk: parseSize("Disk", form.disk),
      addresses: Number(form.addresses),
      ports,
      nesting,
    };
    await (project ? api.patch(path`/v1/projects/${name}`, values) : api.post("/v1/projects", { name, ...values }));
    toast(project ? `Changed the quotas of ${name}.` : `Created project ${name}.`);
  };
  return (
    <FormDialog
      title={project ? `Quotas of ${project.name}` : "Create a project"}
      task={`Save project ${form.name}`}
      action={project ? "Save" : "Create"}
      onSubmit={submit}
    >
      {!project && <TextField label="Name" required {...bind("name")} />}
      <div class="columns">
        <TextField label="Containers" numeric placeholder="No quota" {...bind("containers")} />
        <TextField label="CPUs" numeric placeholder="No quota" {...bind("cpus")} />
        <TextField label="Addresses" numeric placeholder="No quota" {...bind("addresses")} />
      </div>
      <div class="columns">
        <TextField label="Memory" placeholder="No quota" hint="Such as 16G, including swap" {...bind("ram")} />
        <TextField label="Disk" placeholder="No quota" hint="Such as 200G" {...bind("disk")} />
      </div>
      <TextField
        label="Ports"
        placeholder="None"
        hint="The ports of the hosts that the project's users may publish, such as 20000-20099."
        {...bind("ports")}
      />
      <Checkbox
        label="Allow nesting"
        hint="Its users may run Docker in their containers. That exposes more of the hosts' kernel."
        {...bind("nesting")}
      />
    </FormDialog>
  );
}
