// The dialogs that copy or replace the files of a container, or change root's access to it.
import { api, path, waitFor, type Container } from "../../api";
import { Checkbox, FormDialog, Notice, SelectField, TextField, toast, useForm } from "../../kit";
import { href, navigate } from "../../router";
import { Lines, noRootAccess, RootAccessFields, rootAccessOf } from "../settings/Fields";
import { linesOf } from "../settings/model";
import { useTemplates } from "./Create";
import { MountsNotice } from "./Mounts";

interface Props {
  container: Container;
}

const respondAsync = { Prefer: "respond-async" };

export function CloneDialog({ container }: Props) {
  const { id, name, snapshots = [], volume = [], bind: directories = [] } = container;
  const [{ bare, count, ...form }, bind] = useForm({
    name: `${name}-copy`,
    count: "1",
    snapshot: "",
    start: true,
    bare: false,
  });
  const mounts = [...(volume ?? []), ...(directories ?? [])].map((mount) => mount.path);
  const clone = async () => {
    const request = { ...form, name: form.name.trim(), unbind: bare ? mounts : [] };
    if (!/^[1-9]\d*$/.test(count.trim())) throw new Error("The number of clones must be a whole number above 0.");
    if (Number(count) > 1) {
      await api.post(path`/v1/containers/${id}/clones`, { clone: request, count: Number(count) });
      return toast(`Made ${count} clones of ${name}.`);
    }
    const { task } = await waitFor(await api.post(path`/v1/containers/${id}/clone`, request, respondAsync));
    toast(`Cloned ${name}.`);
    if (location.hash.startsWith(href("containers", id))) navigate(href("containers", task!.clone!));
  };
  return (
    <FormDialog title={`Clone ${name}`} action="Clone" onSubmit={clone}>
      <p>The clone gets a copy of the files and of the volumes, and its own addresses.</p>
      <TextField label="Name" placeholder="automatic" {...bind("name")} />
      <TextField label="Number of clones" {...bind("count")} />
      {!!snapshots?.length && (
        <SelectField
          label="Snapshot"
          options={[{ value: "", label: "none: the current files" }, ...snapshots.map((s) => s.name)]}
          {...bind("snapshot")}
        />
      )}
      {mounts.length > 0 && <Checkbox label="Leave out its volumes and host directories" {...bind("bare")} />}
      <Checkbox label="Start the clone" {...bind("start")} />
    </FormDialog>
  );
}

export function TemplateDialog({ container: { id, name, snapshots = [] } }: Props) {
  const [form, bind] = useForm({ name, snapshot: "" });
  const create = async () => {
    await api.post(path`/v1/containers/${id}/template`, { ...form, name: form.name.trim() });
    toast(`Made the template ${form.name}.`);
  };
  return (
    <FormDialog title={`Make a template of ${name}`} action="Make template" onSubmit={create}>
      <p>
        The template has no machine ID and no SSH host keys, but all other secrets, such as passwords and private keys.
        It lacks the volumes. It replaces a template of the same name.
      </p>
      <TextField label="Name" {...bind("name")} />
      {!!snapshots?.length && (
        <SelectField
          label="Snapshot"
          options={[{ value: "", label: "none: the current files" }, ...snapshots.map((s) => s.name)]}
          {...bind("snapshot")}
        />
      )}
    </FormDialog>
  );
}

export function ReinstallDialog({ container }: Props) {
  const { id, name } = container;
  const [form, bind] = useForm({ template: "", keep: "", ...noRootAccess });
  const others = useTemplates(container.project).templates.filter((t) => t.name !== container.template);
  const reinstall = async () => {
    const request = { template: form.template, keep: linesOf(form.keep), ...rootAccessOf(form) };
    await waitFor(await api.post(path`/v1/containers/${id}/reinstall`, request, respondAsync));
    toast(`Reinstalled ${name}.`);
  };
  return (
    <FormDialog title={`Reinstall ${name}?`} action="Reinstall" danger onSubmit={reinstall}>
      <Notice tone="warn">
        This deletes the files of {name}, including its SSH keys and passwords. It keeps its settings, addresses and
        snapshots.
      </Notice>
      <MountsNotice container={container} tone="info" text="Volumes and host directories are not deleted." />
      <SelectField
        label="Template"
        options={[{ value: "", label: container.template }, ...others.map((t) => t.name)]}
        {...bind("template")}
      />
      <RootAccessFields bind={bind} />
      <Lines label="Paths to keep" hint="One in each line." placeholder="/var/www" {...bind("keep")} />
    </FormDialog>
  );
}

export function RootAccessDialog({ container: { id, name } }: Props) {
  const [form, bind] = useForm(noRootAccess);
  const save = async () => {
    await api.post(path`/v1/containers/${id}/inside`, rootAccessOf(form));
    toast(`Changed the root access of ${name}.`);
  };
  const empty = !form.ssh_keys.trim() && !form.password;
  return (
    <FormDialog
      title={`Root access to ${name}`}
      task={`Change the root access of ${name}`}
      action="Save"
      disabled={empty}
      onSubmit={save}
    >
      <p>
        The keys are added to <code>/root/.ssh/authorized_keys</code>. A password replaces the current one.
      </p>
      <RootAccessFields bind={bind} />
    </FormDialog>
  );
}
