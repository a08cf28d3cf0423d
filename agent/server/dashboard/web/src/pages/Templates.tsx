import { Hammer, Layers, Upload } from "lucide-preact";
import { useState } from "preact/hooks";
import { api, path, useAccess, useQuery, useStatus, type Recipe, type Template } from "../api";
import { bytes, count, sentence } from "../format";
import { Button, Empty, Field, FormDialog, Loaded, Notice, openDialog, Page, Panel, Table } from "../kit";
import { SelectField, TextField, Time, toast, useForm } from "../kit";
import { addressOf, DeleteButton, keyOf, nameColumn, projectColumn, ProjectField, UsedBy } from "./resources/shared";

export function Templates() {
  const { admin, cluster, operate, role, project } = useAccess();
  const query = useQuery<Template[]>("/v1/templates");
  const containers = useStatus().data?.containers ?? [];
  const manage = cluster ? operate : role === "admin";
  const users = (t: Template) =>
    containers.filter(
      (c) => c.digest === t.digest && c.template === t.name && [c.project, "default"].includes(t.project),
    );
  const upload = manage && (
    <Button kind={admin ? undefined : "primary"} icon={Upload} onClick={() => openDialog(<UploadDialog />)}>
      Upload template
    </Button>
  );
  return (
    <Page
      title="Templates"
      description="The root file systems from which containers are created."
      actions={
        <>
          {upload}
          <BuildButton />
        </>
      }
    >
      <Loaded query={query}>
        {(templates) => (
          <Panel flush>
            <Table
              label="Templates"
              rows={templates}
              rowKey={keyOf}
              sortBy="Name"
              empty={
                <Empty icon={Layers} title="No templates">
                  {admin
                    ? "Build one, or upload an archive."
                    : manage
                      ? "Upload an archive."
                      : "An administrator can add one."}
                </Empty>
              }
              columns={[
                nameColumn,
                projectColumn(templates),
                { title: "Size", sort: (t) => t.size, cell: (t) => bytes(t.size) },
                { title: "Init", hide: "tablet", cell: (t) => (t.systemd ? "systemd" : <code>{t.init?.[0]}</code>) },
                { title: "Digest", hide: "tablet", cell: (t) => <code title={t.digest}>{t.digest.slice(7, 19)}</code> },
                cluster && {
                  title: "Copies",
                  hide: "phone",
                  cell: (t) => <span title={t.hosts?.join(", ")}>{count(t.hosts?.length ?? 0, "host")}</span>,
                },
                { title: "Used by", hide: "phone", cell: (t) => <UsedBy containers={users(t)} /> },
                { title: "Created", hide: "phone", sort: (t) => t.created, cell: (t) => <Time value={t.created} /> },
                manage && {
                  title: "Actions",
                  actions: true,
                  cell: (t) =>
                    (cluster || t.project === project) && (
                      <DeleteButton what="template" name={t.name} address={addressOf("templates", t)}>
                        You can no longer create containers from {t.name} ({bytes(t.size)}), unless you upload or build
                        it again. The cluster refuses this while a container, a snapshot or the trash needs it.
                      </DeleteButton>
                    ),
                },
              ]}
            />
          </Panel>
        )}
      </Loaded>
    </Page>
  );
}

export function BuildButton() {
  if (!useAccess().admin) return null;
  return (
    <Button kind="primary" icon={Hammer} onClick={() => openDialog(<BuildDialog />)}>
      Build template
    </Button>
  );
}

function BuildDialog() {
  const recipes = useQuery<Recipe[]>("/v1/template-recipes", { every: 1000 });
  const templates = useQuery<Template[]>("/v1/templates?project=default").data ?? [];
  const [chosen, choose] = useState<string>();
  const missing = (recipes.data ?? []).filter(({ name }) => name === chosen || !templates.some((t) => t.name === name));
  const recipe = missing.find((r) => (chosen ? r.name === chosen : r.default)) ?? missing.at(0);
  const name = recipe?.name ?? "";
  const submit = async () => {
    choose(name);
    await api.post(path`/v1/templates/${name}/build`);
    toast(`Built template ${name}.`);
  };
  return (
    <FormDialog
      title="Build a template"
      task={`Build template ${name}`}
      action="Build"
      disabled={!recipe}
      onSubmit={submit}
    >
      <Loaded query={recipes}>
        {() => (
          <SelectField
            label="Distribution"
            hint="A name with -cloud also has cloud-init."
            options={missing.map((r) => r.name)}
            value={name}
            onChange={choose}
          />
        )}
      </Loaded>
      <p>The host downloads the distribution's packages, which takes a few minutes. Keep this browser tab open.</p>
      {recipe?.progress && <Notice>{sentence(recipe.progress)}</Notice>}
    </FormDialog>
  );
}

function UploadDialog() {
  const [form, bind] = useForm({ name: "", project: useAccess().project ?? "default", init: "" });
  const [file, setFile] = useState<File>();
  const exists = useQuery<Template[]>("/v1/templates").data?.some((t) => keyOf(t) === keyOf(form));
  const choose = (chosen?: File) => {
    setFile(chosen);
    if (chosen && !form.name) bind("name").onChange(chosen.name.replace(/\.(tar(\.\w+)?|t[gx]z)$/, ""));
  };
  const submit = async () => {
    const address = addressOf("templates", form) + (form.init && path`&init=${form.init}`);
    await api.put(address, file, { "Content-Type": "application/x-tar" });
    toast(`Uploaded template ${form.name}.`);
  };
  return (
    <FormDialog
      title="Upload a template"
      task={`Upload template ${form.name}`}
      action={exists ? "Replace template" : "Upload"}
      onSubmit={submit}
    >
      <Field label="Archive" required hint="A tar archive of a root file system: uncompressed, gzip, xz or zstd.">
        {(attributes) => <input {...attributes} type="file" onChange={(e) => choose(e.currentTarget.files?.[0])} />}
      </Field>
      <TextField label="Name" required {...bind("name")} />
      <ProjectField {...bind("project")} />
      <TextField label="Init command" placeholder="/sbin/init" hint="Runs as PID 1. Optional." {...bind("init")} />
      {exists && (
        <Notice tone="warn">This replaces {form.name}. Existing containers keep the version that they have.</Notice>
      )}
    </FormDialog>
  );
}
