import { HardDrive, Plus } from "lucide-preact";
import { api, path, useAccess, useQuery, useStatus, type Container, type Volume } from "../api";
import { bytes, none, sizeInput } from "../format";
import { Badge, Button, Checkbox, Empty, FormDialog, Loaded, openDialog, Page, Panel, SelectField } from "../kit";
import { Table, TextField, toast, useForm } from "../kit";
import { HostLink } from "./hosts/shared";
import { addressOf, DeleteButton, keyOf, nameColumn, projectColumn, ProjectField, UsedBy } from "./resources/shared";
import { parseSize } from "./resources/size";
import { StorageField, StoragePanel } from "./resources/storage";
import { report } from "./settings/Settings";

const managed = (v: Volume) => !v.source.startsWith("/");
const typeOf = (v: Volume) => (managed(v) ? "Managed" : v.host ? "Host directory" : "Shared directory");

export function Volumes() {
  const { operate, admin, cluster } = useAccess();
  const query = useQuery<Volume[]>("/v1/volumes");
  const containers = useStatus().data?.containers ?? [];
  const users = (v: Volume) =>
    containers.filter((c) => c.project === v.project && c.volume?.some((mount) => mount.volume === v.name));
  const create = operate && (
    <Button kind="primary" icon={Plus} onClick={() => openDialog(<CreateDialog />)}>
      Create volume
    </Button>
  );
  const actions = (v: Volume) => {
    const names = users(v).map((c) => c.name);
    const blocked =
      names.length > 0 && `${v.name} is mounted by ${names.join(", ")}. Detach it in the settings there first.`;
    return (
      <>
        {(admin || managed(v)) && (
          <Button small label={`Attach ${v.name}`} onClick={() => openDialog(<AttachDialog volume={v} />)}>
            Attach
          </Button>
        )}
        {managed(v) && (
          <Button small label={`Resize ${v.name}`} onClick={() => openDialog(<ResizeDialog volume={v} />)}>
            Resize
          </Button>
        )}
        {(admin || managed(v)) && (
          <DeleteButton what="volume" name={v.name} address={addressOf("volumes", v)} blocked={blocked}>
            {managed(v)
              ? `All files in ${v.name} are deleted permanently. Volumes do not go to the trash.`
              : `The cluster forgets the volume. The files in ${v.source} stay.`}
          </DeleteButton>
        )}
      </>
    );
  };
  return (
    <Page title="Volumes" description="Storage that outlives the containers that use it." actions={create}>
      <Loaded query={query}>
        {(volumes) => (
          <Panel flush>
            <Table
              label="Volumes"
              rows={volumes}
              rowKey={keyOf}
              sortBy="Name"
              empty={
                <Empty icon={HardDrive} title="No volumes">
                  A managed volume migrates with its container, and keeps its files when the container is destroyed.
                </Empty>
              }
              columns={[
                nameColumn,
                cluster && projectColumn(volumes),
                {
                  title: "Type",
                  sort: typeOf,
                  hide: "phone",
                  cell: (v) => (
                    <span class="status">
                      {typeOf(v)}
                      {!managed(v) && cluster && <code class="muted">{v.source}</code>}
                      {v.many && <Badge>several writers</Badge>}
                    </span>
                  ),
                },
                {
                  title: "Size",
                  sort: (v) => v.size ?? 0,
                  cell: (v) => (
                    <span class="status">
                      {v.size ? bytes(v.size) : managed(v) ? "no limit" : none}
                      {v.lost_with && <Badge tone="bad">lost with {v.lost_with}</Badge>}
                      {v.stale_writer && <Badge tone="warn">locked by a removed host</Badge>}
                    </span>
                  ),
                },
                volumes.some((v) => v.storage) && {
                  title: "Storage pool",
                  hide: "phone",
                  cell: (v) => (managed(v) ? (v.storage ?? "local") : none),
                },
                cluster && { title: "Host", hide: "phone", cell: (v) => <HostLink name={v.host} /> },
                { title: "Used by", hide: "phone", cell: (v) => <UsedBy containers={users(v)} /> },
                operate && { title: "Actions", actions: true, cell: actions },
              ]}
            />
          </Panel>
        )}
      </Loaded>
      {cluster && <StoragePanel />}
    </Page>
  );
}

function SizeField(field: { value: string; onChange: (value: string) => void }) {
  const { cluster } = useAccess(); // the users of a project must give a size
  const hint = "Such as 512M or 20G." + (cluster ? " Leave it empty for no limit." : "");
  return <TextField label="Size" hint={hint} required={!cluster} {...field} />;
}

function CreateDialog() {
  const access = useAccess();
  const hosts = useStatus().data?.hosts?.filter((h) => !h.witness) ?? [];
  const project = access.project ?? "default";
  const [form, bind] = useForm({
    name: "",
    project,
    type: "managed",
    size: "1G",
    storage: "",
    source: "",
    host: "",
    many: false,
  });
  const submit = async () => {
    const { name, project, source, host, many } = form;
    const storage = form.storage || undefined;
    const place = form.type === "managed" ? { size: parseSize("Size", form.size), storage } : { source, host, many };
    await api.post("/v1/volumes", { name, project, ...place });
    toast(`Created volume ${name}.`);
  };
  const types = [
    { value: "managed", label: "Managed: migrates with its container" },
    { value: "directory", label: "An existing directory" },
  ];
  return (
    <FormDialog title="Create a volume" task={`Create volume ${form.name}`} action="Create" onSubmit={submit}>
      <TextField label="Name" required {...bind("name")} />
      <ProjectField {...bind("project")} />
      {access.admin && <SelectField label="Type" options={types} {...bind("type")} />}
      {form.type === "managed" ? (
        <>
          <SizeField {...bind("size")} />
          <StorageField project={form.project} {...bind("storage")} />
        </>
      ) : (
        <>
          <TextField label="Directory" required placeholder="/srv/data" {...bind("source")} />
          <SelectField
            label="Host"
            hint="A directory of one host keeps its containers on that host."
            options={[{ value: "", label: "All hosts (shared storage)" }, ...hosts.map((h) => h.name)]}
            {...bind("host")}
          />
          <Checkbox label="Several containers may write to it" {...bind("many")} />
        </>
      )}
    </FormDialog>
  );
}

function AttachDialog({ volume: { name, project } }: { volume: Volume }) {
  const containers = useStatus().data?.containers?.filter((c) => c.project === project) ?? [];
  const [form, bind] = useForm({ id: "", where: `/mnt/${name}`, ro: false });
  const submit = async () => {
    const volume = [`${name}:${form.where.trim()}${form.ro ? ":ro" : ""}`];
    const container = await api.patch<Container>(path`/v1/containers/${form.id}`, { volume });
    report(`Attached ${name} to ${container.name}.`, container);
  };
  const options = [{ value: "", label: "Choose…" }, ...containers.map((c) => ({ value: String(c.id), label: c.name }))];
  return (
    <FormDialog title={`Attach ${name}`} action="Attach" disabled={!form.id} onSubmit={submit}>
      <SelectField label="Container" options={options} {...bind("id")} />
      <TextField label="Path" required hint="Where the container mounts it." {...bind("where")} />
      <Checkbox label="Read-only" {...bind("ro")} />
    </FormDialog>
  );
}

function ResizeDialog({ volume }: { volume: Volume }) {
  const [form, bind] = useForm({ size: sizeInput(volume.size) });
  const submit = async () => {
    await api.post(addressOf("volumes", volume, "/resize"), { size: parseSize("Size", form.size) });
    toast(`Resized volume ${volume.name}.`);
  };
  return (
    <FormDialog title={`Resize ${volume.name}`} action="Resize" onSubmit={submit}>
      <SizeField {...bind("size")} />
    </FormDialog>
  );
}
