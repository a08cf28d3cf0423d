import { Plus } from "lucide-preact";
import { useMemo } from "preact/hooks";
import {
  api,
  path,
  useAccess,
  useQuery,
  useStatus,
  type Container,
  type Network,
  type Project,
  type Setting,
  type Template,
} from "../../api";
import {
  Button,
  Checkbox,
  ErrorNotice,
  FormDialog,
  Notice,
  openDialog,
  SelectField,
  TextField,
  toast,
  useForm,
} from "../../kit";
import { href, navigate } from "../../router";

export function CreateButton() {
  if (!useAccess().operate) return null;
  return (
    <Button kind="primary" icon={Plus} onClick={() => openDialog(<CreateDialog />)}>
      Create container
    </Button>
  );
}

const words = (text: string) => text.split(/[\s,]+/).filter(Boolean);

function parseLabels(text: string): Record<string, string> {
  const entries = words(text).map((word) => {
    const [, key, value] = word.match(/^([^=]+)=(.+)$/) ?? [];
    if (!key) throw new Error(`The label "${word}" must have the form key=value.`);
    return [key, value];
  });
  return Object.fromEntries(entries);
}

/** The value of a limit until the user edits it. The field shows the default, which the server supplies. */
const untouched: string = "default";

function CreateDialog() {
  const access = useAccess();
  const [values, bind] = useForm({
    name: "",
    project: access.project ?? "default",
    template: "",
    cpus: untouched,
    ram: untouched,
    disk: untouched,
    host: "",
    network: "",
    publish: "",
    labels: "",
    description: "",
    ha: false,
    start: true,
  });
  const hosts = useStatus().data?.hosts ?? [];
  const projects = useQuery<Project[]>(access.cluster ? "/v1/projects" : null).data ?? [];
  const networks = useQuery<Network[]>(path`/v1/networks?project=${values.project}`).data ?? [];
  const templates = useQuery<Template[]>(path`/v1/templates?project=${values.project}`);
  const settings = useQuery<Setting[]>("/v1/container-settings").data;
  const limit = (key: "cpus" | "ram" | "disk") =>
    values[key] === untouched ? (settings?.find((s) => s.key === key)?.default ?? "") : values[key];
  const names = [...new Set(templates.data?.map(({ name }) => name))];
  const template = names.includes(values.template) ? values.template : (names[0] ?? "");
  const network = networks.some(({ name }) => name === values.network) ? values.network : "";
  // Submitting the same values again after a broken connection must not create a second container.
  const key = useMemo(() => crypto.randomUUID(), [values, template]);

  const create = async () => {
    const { name, host, description, cpus, ram, disk, ha } = values;
    const request = {
      ...Object.fromEntries(Object.entries({ name: name.trim(), host, network, description, ha }).filter(([, v]) => v)),
      template,
      ...(cpus !== untouched && { cpus: Number(cpus) }),
      ...(ram !== untouched && { ram: ram.trim() }),
      ...(disk !== untouched && { disk: disk.trim() }),
      publish: words(values.publish),
      labels: parseLabels(values.labels),
      state: values.start ? "running" : "stopped",
    };
    const address = path`/v1/containers?project=${values.project}`;
    const created = await api.post<Container>(address, request, { "Idempotency-Key": key });
    toast([`Created ${created.name}.`, ...(created.notes ?? [])].join(" "));
    navigate(href("containers", created.id));
  };

  const available = hosts.filter((host) => host.healthy && host.state === "active" && !host.witness);
  return (
    <FormDialog
      title="Create container"
      task={`Create ${values.name || "a container"}`}
      action="Create"
      disabled={!template}
      onSubmit={create}
    >
      <div class="columns">
        <TextField label="Name" placeholder="automatic" {...bind("name")} />
        {projects.length > 1 && (
          <SelectField label="Project" options={projects.map((p) => p.name)} {...bind("project")} />
        )}
      </div>
      <SelectField label="Template" options={names} {...bind("template")} value={template} />
      {templates.error && <ErrorNotice error={templates.error} />}
      {templates.data?.length === 0 && (
        <Notice tone="warn">
          A container needs a template. <a href={href("templates")}>Add a template</a> first.
        </Notice>
      )}
      <div class="columns">
        <TextField label="CPUs" numeric required {...bind("cpus")} value={limit("cpus")} />
        <TextField label="Memory" required {...bind("ram")} value={limit("ram")} />
        <TextField label="Disk" required {...bind("disk")} value={limit("disk")} />
      </div>
      <details>
        <summary>More options</summary>
        <div class="stack">
          <div class="columns">
            {access.cluster && (
              <SelectField
                label="Host"
                options={[{ value: "", label: "automatic" }, ...available.map((h) => h.name)]}
                {...bind("host")}
              />
            )}
            <SelectField
              label="Network"
              options={[
                { value: "", label: "default" },
                ...networks.map((n) => n.name!).filter((n) => n !== "default"),
              ]}
              {...bind("network")}
              value={network}
            />
          </div>
          <TextField label="Published ports" hint="For example: 8080:80, 5353:53/udp" {...bind("publish")} />
          <TextField label="Labels" hint="For example: tier=web, env=prod" {...bind("labels")} />
          <TextField label="Description" {...bind("description")} />
          <Checkbox
            label="Highly available"
            hint="A standby on another host takes over if its host fails."
            {...bind("ha")}
          />
        </div>
      </details>
      <Checkbox label="Start it now" {...bind("start")} />
    </FormDialog>
  );
}
