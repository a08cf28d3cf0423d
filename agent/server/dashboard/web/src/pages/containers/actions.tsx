import { api, path, useQuery, type Container } from "../../api";
import { bytes } from "../../format";
import { Button, Checkbox, confirm, Dialog, Empty, FormDialog, Loaded, Table, Time, toast, useForm } from "../../kit";
import { href, navigate } from "../../router";
import { sizes } from "../settings/Fields";
import { editSettings } from "../settings/Settings";
import { MountsNotice } from "./Mounts";

interface Props {
  container: Container;
}

export async function start({ id, name, state }: Container) {
  await api.post(path`/v1/containers/${id}/${state === "suspended" ? "resume" : "start"}`, {});
  toast(`Started ${name}.`);
}

export async function sleepOrWake({ id, name, state }: Container) {
  await api.post(path`/v1/containers/${id}/${state === "sleeping" ? "start" : "sleep"}`, {});
  toast(state === "sleeping" ? `${name} is awake.` : `${name} is sleeping.`);
}

export function restart({ id, name }: Container) {
  confirm({
    title: `Restart ${name}?`,
    text: "The container shuts down and boots again.",
    action: "Restart",
    onSubmit: () => api.post(path`/v1/containers/${id}/restart`, {}).then(() => toast(`Restarted ${name}.`)),
  });
}

export function StopDialog({ container: { id, name } }: Props) {
  const [values, bind] = useForm({ force: false });
  const stop = () => api.post(path`/v1/containers/${id}/stop`, values).then(() => toast(`Stopped ${name}.`));
  return (
    <FormDialog title={`Stop ${name}?`} action="Stop" onSubmit={stop}>
      <p>The container shuts down. It keeps its files and its addresses.</p>
      <Checkbox label="Kill its processes at once" hint="Data that they have not written is lost." {...bind("force")} />
    </FormDialog>
  );
}

export function DestroyDialog({ container }: Props) {
  const { id, name } = container;
  const [{ now }, bind] = useForm({ now: false });
  const destroy = async () => {
    await api.delete(path`/v1/containers/${id}?now=${now}`);
    toast(`Destroyed ${name}.`);
    if (location.hash.startsWith(href("containers", id))) navigate(href("containers"));
  };
  return (
    <FormDialog title={`Destroy ${name}?`} action="Destroy" danger onSubmit={destroy}>
      <p>
        {now
          ? "The container stops, and its files and snapshots are deleted. You cannot undo this."
          : "The container stops and goes to the trash. You can restore it from there until the trash expires."}
      </p>
      <MountsNotice container={container} tone="info" text="Volumes and host directories are not deleted." />
      <Checkbox label="Bypass the trash" {...bind("now")} />
    </FormDialog>
  );
}

export const resize = (container: Container) =>
  editSettings({
    container,
    keys: sizes,
    title: `Resize ${container.name}`,
    action: "Resize",
    done: `Resized ${container.name}.`,
    note: "Write sizes as 512M or 2G. A running container gets the new limits without a restart.",
  });

export function suspend({ id, name }: Container) {
  confirm({
    title: `Suspend ${name}?`,
    text: "Its memory is saved to disk. It does not run until you resume it.",
    action: "Suspend",
    onSubmit: () => api.post(path`/v1/containers/${id}/suspend`, {}).then(() => toast(`Suspended ${name}.`)),
  });
}

export function restoreFromTrash({ id, name }: Container) {
  confirm({
    title: `Restore ${name}?`,
    text: "The container returns to the list. It does not start.",
    action: "Restore",
    onSubmit: () => api.post(path`/v1/trash/${id}/restore`, {}).then(() => toast(`Restored ${name}.`)),
  });
}

export function TrashDialog({ canRestore }: { canRestore: boolean }) {
  const trash = useQuery<Container[]>("/v1/trash");
  return (
    <Dialog title="Trash" wide>
      <Loaded query={trash}>
        {(containers) => (
          <Table
            label="Destroyed containers"
            rows={containers}
            rowKey={(c) => c.id}
            empty={<Empty title="The trash is empty">A destroyed container stays here for some time.</Empty>}
            columns={[
              { title: "Name", cell: (c) => c.name },
              { title: "ID", cell: (c) => c.id, hide: "phone" },
              { title: "Project", cell: (c) => c.project, hide: "phone" },
              { title: "Disk", cell: (c) => bytes(c.disk), hide: "phone" },
              { title: "Destroyed", cell: (c) => <Time value={c.trashed} /> },
              canRestore && {
                title: "Actions",
                actions: true,
                cell: (c) => (
                  <Button small label={`Restore ${c.name}`} onClick={() => restoreFromTrash(c)}>
                    Restore
                  </Button>
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Dialog>
  );
}
