import { Archive, Trash2 } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { api, lastEvent, path, useAccess, useQuery, useStatus } from "../../api";
import type { Backup, BackupTarget, Container } from "../../api";
import { bytes, dateTime, none } from "../../format";
import { Button, Checkbox, Empty, FormDialog, Loaded, Notice, openDialog, Panel, SearchField } from "../../kit";
import { SelectField, Table, TextField, useForm, useLimit } from "../../kit";
import { RunningJobs, useJob } from "./Progress";
import { AddTargetButton, TargetField } from "./Targets";

const qualified = ({ project, name }: { project?: string; name?: string }) =>
  project === "default" ? name! : `${project}/${name}`;
const subjectOf = (b: Backup) => (b.kind === "cluster" ? "Cluster state" : qualified(b));
const shortID = (b: Backup) => b.id.slice(0, 8);

/** Reports whether to offer backups. The users of a project cannot add a target, so they need one that exists. */
export function useHasBackups() {
  const { cluster } = useAccess();
  const targets = useQuery<BackupTarget[]>(cluster ? null : "/v1/backup-targets").data;
  return cluster || !!targets?.length;
}

export function NoTarget() {
  const { admin } = useAccess();
  return (
    <Panel flush>
      <Empty icon={Archive} title="No backup target" action={admin && <AddTargetButton />}>
        Backups need a directory, an SFTP server or an S3 bucket. {!admin && "Ask an administrator to add one."}
      </Empty>
    </Panel>
  );
}

/** The tab of a container's page. */
export function ContainerBackups({ container }: { container: Container }) {
  const query = useQuery<BackupTarget[]>("/v1/backup-targets");
  const { error, failed } = container.backup ?? {};
  return (
    <Loaded query={query}>
      {(targets) => (
        <>
          {error && (
            <Notice tone="warn">
              The backup of {dateTime(failed)} failed: {error}
            </Notice>
          )}
          <RunningJobs name={qualified(container)} />
          {targets.length === 0 ? <NoTarget /> : <BackupList targets={targets} container={container} />}
        </>
      )}
    </Loaded>
  );
}

/** The backups in one target, newest first. */
export function BackupList({ targets, container }: { targets: BackupTarget[]; container?: Container }) {
  const { operate, role } = useAccess();
  const [chosen, setChosen] = useState(container?.backup?.target);
  const [search, setSearch] = useState("");
  const target = (targets.find(({ name }) => name === chosen) ?? targets[0]).name;
  const filter = container ? path`&ct=${container.name}&project=${container.project}` : "";
  // Each request reads the repository, so only the events of backups repeat it.
  const query = useQuery<Backup[]>(path`/v1/backups?target=${target}` + filter, { every: 60_000, timerOnly: true });
  useEffect(() => lastEvent.subscribe((e) => e?.type.startsWith("backup.") && query.refresh()), [query.refresh]);
  const matching = (query.data ?? []).filter((b) => `${subjectOf(b)} ${b.id} ${b.schedule ?? ""}`.includes(search));
  const [rows, more] = useLimit(matching.reverse());
  const actions = (b: Backup) => (
    <>
      {b.kind === "container" && (
        <Button small label={`Restore backup ${shortID(b)}`} onClick={() => openDialog(<RestoreDialog backup={b} />)}>
          Restore
        </Button>
      )}
      {role === "admin" && (
        <Button
          kind="quiet"
          small
          icon={Trash2}
          label={`Delete backup ${shortID(b)}`}
          onClick={() => openDialog(<DeleteDialog backup={b} deleted={query.refresh} />)}
        />
      )}
    </>
  );
  const tools = (
    <>
      {!container && <SearchField label="Search backups" value={search} onChange={setSearch} />}
      <TargetField hideLabel targets={targets} value={target} onChange={setChosen} />
      {container && <BackUpButton targets={targets} container={container} />}
    </>
  );
  return (
    <Panel flush title={`Backups in ${target}`} actions={tools}>
      <Loaded query={query}>
        {() => (
          <Table
            label="Backups"
            rows={rows}
            rowKey={(b) => b.id}
            empty={<Empty icon={Archive} title={search ? "No backup matches" : "No backups"} />}
            columns={[
              !container && { title: "Name", wrap: true, cell: (b) => <strong>{subjectOf(b)}</strong> },
              { title: "CTID", hide: "phone", cell: (b) => b.container ?? none },
              { title: "Time", wrap: true, cell: (b) => dateTime(b.time) },
              { title: "Size", hide: "phone", cell: (b) => bytes(b.bytes || null) },
              { title: "Schedule", hide: "tablet", cell: (b) => b.schedule ?? none },
              { title: "ID", hide: "phone", cell: (b) => <code>{shortID(b)}</code> },
              operate && { title: "Actions", actions: true, cell: actions },
            ]}
          />
        )}
      </Loaded>
      {more}
    </Panel>
  );
}

interface BackUpProps {
  targets: BackupTarget[];
  container?: Container;
}

export function BackUpButton(props: BackUpProps) {
  if (!useAccess().operate) return null;
  return (
    <Button
      kind="primary"
      small={!!props.container}
      icon={Archive}
      onClick={() => openDialog(<BackUpDialog {...props} />)}
    >
      Back up now
    </Button>
  );
}

function BackUpDialog({ targets, container }: BackUpProps) {
  const { cluster } = useAccess();
  const containers = useStatus().data?.containers ?? [];
  const [{ target, id, labels }, bind] = useForm({
    target: targets[0].name,
    id: String(container?.id ?? ""),
    labels: "",
  });
  const [run, progress] = useJob();
  const submit = () => {
    const selection =
      id === "labels" ? { labels: labels.split(/[\s,]+/).filter(Boolean) } : id ? { containers: [id] } : { all: true };
    return run(
      api.post("/v1/backups/create", { target, ...selection }),
      (op) => `Backed up ${op.backup?.name ?? "the containers"} to ${target}.`,
    );
  };
  const options = [
    { value: "", label: cluster ? "All, and the cluster's state" : "All" },
    { value: "labels", label: "Those with labels…" },
    ...containers.map((c) => ({ value: String(c.id), label: cluster ? qualified(c) : c.name })),
  ];
  return (
    <FormDialog title={`Back up ${container?.name ?? "containers"}`} action="Back up" onSubmit={submit}>
      <p>A backup holds the files, volumes, settings and template. A running container is frozen briefly.</p>
      {!container && <SelectField label="Containers" options={options} {...bind("id")} />}
      {id === "labels" && <TextField label="Labels" required hint="Such as tier=db." {...bind("labels")} />}
      <TargetField targets={targets} {...bind("target")} />
      {progress}
    </FormDialog>
  );
}

function RestoreDialog({ backup }: { backup: Backup }) {
  const { cluster } = useAccess();
  const status = useStatus().data;
  const hosts = status?.hosts?.filter((h) => !h.witness && h.alive).map((h) => h.name) ?? [];
  const exists = (name?: string) => !!status?.containers?.some((c) => c.project === backup.project && c.name === name);
  const [form, bind] = useForm({ name: "", host: "", replace: false, no_scripts: false });
  const [run, progress] = useJob();
  const name = form.name || backup.name;
  const taken = exists(name) && !progress;
  const replace = form.replace && exists(name);
  const submit = () =>
    run(
      api.post(path`/v1/backups/${backup.id}/restore`, { ...form, replace, target: backup.target }),
      () => `Restored ${name}.`,
    );
  return (
    <FormDialog
      title={`Restore ${backup.name}`}
      action={replace ? "Replace" : "Restore"}
      danger={replace}
      disabled={taken && !replace}
      onSubmit={submit}
    >
      <p>The backup shows the container as it was on {dateTime(backup.time)}.</p>
      <TextField
        label="New name"
        placeholder={backup.name}
        hint="A copy under another name gets new addresses, and stays stopped."
        {...bind("name")}
      />
      {taken && (
        <Checkbox
          label={`Replace the existing ${name}`}
          hint="It goes to the trash once the restore has succeeded."
          {...bind("replace")}
        />
      )}
      {cluster && (
        <SelectField label="Host" options={[{ value: "", label: "automatic" }, ...hosts]} {...bind("host")} />
      )}
      <Checkbox label="Leave out action scripts" hint="Only root on a host can restore them." {...bind("no_scripts")} />
      {progress}
    </FormDialog>
  );
}

function DeleteDialog({ backup, deleted }: { backup: Backup; deleted: () => void }) {
  const [run, progress] = useJob();
  const submit = () =>
    run(
      api.post("/v1/backups/remove", { target: backup.target, ids: [backup.id] }),
      () => `Deleted backup ${shortID(backup)}.`,
    ).finally(deleted);
  return (
    <FormDialog title={`Delete backup ${shortID(backup)}?`} action="Delete backup" danger onSubmit={submit}>
      <p>
        The backup of {backup.name ?? "the cluster's state"} from {dateTime(backup.time)} is deleted permanently. All
        other backups stay complete.
      </p>
      {progress}
    </FormDialog>
  );
}
