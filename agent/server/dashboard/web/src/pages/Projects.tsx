import { Boxes, Pencil, Plus } from "lucide-preact";
import { api, path, useAccess, useQuery, type Project } from "../api";
import { bytes, cores, count, sizeInput } from "../format";
import { Button, Checkbox, Empty, FormDialog, Loaded, Meter, openDialog, Page, Panel, TextField } from "../kit";
import { toast, useForm } from "../kit";
import { DeleteButton } from "./resources/shared";
import { parseSize } from "./resources/size";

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
      {notes.length > 0 && <small>{notes.join(" ")}</small>}
    </Panel>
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
