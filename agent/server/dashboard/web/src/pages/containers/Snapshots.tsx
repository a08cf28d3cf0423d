import { Camera } from "lucide-preact";
import { api, path, useAccess, waitFor, type Container, type Operation, type Snapshot } from "../../api";
import { bytes, dateTime } from "../../format";
import {
  Button,
  Checkbox,
  confirm,
  Empty,
  FormDialog,
  openDialog,
  Panel,
  Table,
  TextField,
  Time,
  toast,
  useForm,
} from "../../kit";
import { MountsNotice } from "./Mounts";
import { isRunning, rightsOn } from "./state";

/** A snapshot can take longer than a request may wait, so each request returns an operation. */
const respondAsync = { Prefer: "respond-async" };

type Mount = NonNullable<Container["volume"]>[number];

/** Reports whether a new snapshot includes a mount: that is a managed volume that the container writes to. */
const isCopied = (mount: Mount) => !mount.read_only && !mount.source?.startsWith("/");

/** Returns the container with only some of its mounts. */
const withMounts = (container: Container, keep: (mount: Mount) => boolean): Container => ({
  ...container,
  volume: container.volume?.filter(keep),
  bind: container.bind?.filter(keep),
});

function SnapshotDialog({ container }: { container: Container }) {
  const [values, bind] = useForm({ name: "", description: "", memory: false });
  const create = async () => {
    await waitFor(await api.post<Operation>(path`/v1/containers/${container.id}/snapshots`, values, respondAsync));
    toast(`Created a snapshot of ${container.name}.`);
  };
  return (
    <FormDialog title={`Snapshot ${container.name}`} action="Create" onSubmit={create}>
      <TextField label="Name" placeholder="the current time" {...bind("name")} />
      <TextField label="Description" {...bind("description")} />
      {isRunning(container) && (
        <Checkbox
          label="Include memory"
          hint="Restoring the snapshot then also restores the running processes."
          {...bind("memory")}
        />
      )}
      <MountsNotice
        container={withMounts(container, (mount) => !isCopied(mount))}
        text="The snapshot does not include these mounts."
      />
    </FormDialog>
  );
}

function restore(container: Container, { name, created, volumes = [] }: Snapshot) {
  const isRestored = (mount: Mount) => volumes.includes(mount.volume ?? "");
  confirm({
    title: `Restore ${container.name} to ${name}?`,
    text: (
      <div class="stack">
        <p>
          {container.name} returns to its state of {dateTime(created)}. Its processes end, and all later changes to its
          root file system are lost.
        </p>
        <MountsNotice container={withMounts(container, isRestored)} text="These volumes lose their changes too." />
        <MountsNotice
          container={withMounts(container, (mount) => !isRestored(mount))}
          tone="info"
          text="These mounts are not restored."
        />
      </div>
    ),
    action: "Restore",
    danger: true,
    onSubmit: async () => {
      await waitFor(await api.post(path`/v1/containers/${container.id}/snapshots/${name}/switch`, {}, respondAsync));
      toast(`Restored ${container.name} to ${name}.`);
    },
  });
}

function remove(container: Container, { name }: Snapshot) {
  confirm({
    title: `Delete snapshot ${name} of ${container.name}?`,
    text: "You cannot undo this. The container does not change.",
    action: "Delete",
    danger: true,
    onSubmit: async () => {
      await waitFor(await api.delete(path`/v1/containers/${container.id}/snapshots/${name}`, undefined, respondAsync));
      toast(`Deleted snapshot ${name} of ${container.name}.`);
    },
  });
}

export function Snapshots({ container }: { container: Container }) {
  const { use, operate, enter } = rightsOn(container, useAccess());
  const create = use && (
    <Button small icon={Camera} onClick={() => openDialog(<SnapshotDialog container={container} />)}>
      Create snapshot
    </Button>
  );
  return (
    <Panel title="Snapshots" actions={create} flush>
      <Table
        label="Snapshots"
        rows={container.snapshots ?? []}
        rowKey={(s) => s.name}
        empty={
          <Empty icon={Camera} title="No snapshots">
            A snapshot saves the container's root file system and managed volumes, and optionally its memory.
          </Empty>
        }
        columns={[
          { title: "Name", cell: (s) => s.name, sort: (s) => s.name },
          { title: "Created", cell: (s) => <Time value={s.created} />, sort: (s) => s.created },
          { title: "Contents", hide: "phone", cell: (s) => (s.memory ? "files and memory" : "files") },
          { title: "Size", hide: "phone", align: "right", cell: (s) => bytes(s.bytes), sort: (s) => s.bytes },
          { title: "Description", hide: "phone", wrap: true, cell: (s) => s.description },
          use && {
            title: "Actions",
            actions: true,
            cell: (s) => (
              <>
                {enter && (
                  <Button small label={`Restore ${s.name}`} onClick={() => restore(container, s)}>
                    Restore
                  </Button>
                )}
                {operate && (
                  <Button small label={`Delete ${s.name}`} onClick={() => remove(container, s)}>
                    Delete
                  </Button>
                )}
              </>
            ),
          },
        ]}
      />
    </Panel>
  );
}
