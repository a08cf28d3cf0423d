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
  const [{ bare, ...form }, bind] = useForm({ name: `${name}-copy`, snapshot: "", start: true, bare: false });
  const mounts = [...(volume ?? []), ...(directories ?? [])].map((mount) => mount.path);
  const clone = async () => {
    const request = { ...form, name: form.name.trim(), unbind: bare ? mounts : [] };
    const { task } = await waitFor(await api.post(path`/v1/containers/${id}/clone`, request, respondAsync));
    toast(`Cloned ${name}.`);
    if (location.hash.startsWith(href("containers", id))) navigate(href("containers", task!.clone!));
  };
  return (
    <FormDialog title={`Clone ${name}`} action="Clone" onSubmit={clone}>
      <p>The clone gets a copy of the files and of the volumes, and its own addresses.</p>
      <TextField label="Name" placeholder="automatic" {...bind("name")} />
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
