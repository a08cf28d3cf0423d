import { Plus } from "lucide-preact";
import { api, path, useAccess, useQuery, type BackupSchedule, type BackupTarget, type Project } from "../../api";
import { duration } from "../../format";
import { Button, FormDialog, Loaded, Notice, openDialog, Panel, SelectField, State, Table } from "../../kit";
import { TextField, Time, toast, useForm } from "../../kit";
import { DeleteButton } from "../resources/shared";
import { TargetField } from "./Targets";

const periods = ["last", "hourly", "daily", "weekly", "monthly", "yearly"] as const;

const keptBy = ({ keep }: BackupSchedule) =>
  periods.flatMap((period) => (keep?.[period] ? [`${keep[period]} ${period}`] : [])).join(", ") || "all";

const selectedBy = ({ project, labels = [] }: BackupSchedule) =>
  [...(project ? [`project ${project}`] : []), ...labels].join(", ") || "all";

function Result({ schedule: s }: { schedule: BackupSchedule }) {
  if (s.overdue || s.error) return <State state={s.overdue ? "overdue" : "failed"} tone="bad" />;
  if (s.succeeded) return <State state="ok" tone="good" />;
  return s.operation ? <State state="running" tone="info" /> : <State state="not run yet" />;
}

export function Schedules({ targets }: { targets: BackupTarget[] }) {
  const { admin } = useAccess();
  const query = useQuery<BackupSchedule[]>("/v1/backup-schedules");
  const add = admin && (
    <Button small icon={Plus} onClick={() => openDialog(<AddDialog targets={targets} />)}>
      Add schedule
    </Button>
  );
  const remove = ({ name }: BackupSchedule) => (
    <DeleteButton what="schedule" name={name} address={path`/v1/backup-schedules/${name}`}>
      The schedule makes no more backups. Its existing backups stay.
    </DeleteButton>
  );
  return (
    <Loaded query={query}>
      {(schedules) => (
        <>
          {schedules.map(
            ({ name, error }) =>
              error && (
                <Notice key={name} tone="warn">
                  The last run of {name} failed: {error}
                </Notice>
              ),
          )}
          <Panel flush title="Schedules" actions={add}>
            <Table
              label="Schedules"
              rows={schedules}
              rowKey={(s) => s.name}
              empty={<p class="panel-body muted">There is no schedule, so nothing is backed up automatically.</p>}
              columns={[
                { title: "Name", cell: (s) => <strong>{s.name}</strong> },
                { title: "Status", cell: (s) => <Result schedule={s} /> },
                { title: "Containers", wrap: true, hide: "phone", cell: selectedBy },
                targets.length > 1 && { title: "Target", hide: "tablet", cell: (s) => s.target },
                { title: "Every", hide: "phone", cell: (s) => duration(s.every_ms) + (s.at ? ` at ${s.at} UTC` : "") },
                { title: "Keeps", wrap: true, hide: "tablet", cell: keptBy },
                { title: "Last success", hide: "tablet", cell: (s) => <Time value={s.succeeded} /> },
                { title: "Next run", hide: "tablet", cell: (s) => <Time value={s.next} /> },
                admin && { title: "Actions", actions: true, cell: remove },
              ]}
            />
          </Panel>
        </>
      )}
    </Loaded>
  );
}

function AddDialog({ targets }: { targets: BackupTarget[] }) {
  const projects = useQuery<Project[]>("/v1/projects").data ?? [];
  const [form, bind] = useForm({ name: "", target: targets[0].name, project: "", labels: "", hours: "24", at: "" });
  const [keep, bindKeep] = useForm({ last: "", hourly: "", daily: "7", weekly: "4", monthly: "", yearly: "" });
  const submit = async () => {
    const { hours, labels, ...rest } = form;
    await api.post("/v1/backup-schedules", {
      ...rest,
      labels: labels.split(/[\s,]+/).filter(Boolean),
      every_ms: Math.max(1, Math.round(Number(hours) * 3_600_000)), // 0 would mean one day
      keep: Object.fromEntries(periods.map((period) => [period, Number(keep[period])])),
    });
    toast(`Added schedule ${form.name}.`);
  };
  return (
    <FormDialog title="Add a schedule" task={`Add schedule ${form.name}`} action="Add" onSubmit={submit}>
      <div class="columns">
        <TextField label="Name" required {...bind("name")} />
        <TargetField targets={targets} {...bind("target")} />
      </div>
      <div class="columns">
        <SelectField
          label="Project"
          options={[{ value: "", label: "All projects" }, ...projects.map((p) => p.name)]}
          {...bind("project")}
        />
        <TextField label="Labels" placeholder="all containers" hint="Such as tier=db." {...bind("labels")} />
      </div>
      <div class="columns">
        <TextField label="Hours between runs" numeric required {...bind("hours")} />
        <TextField label="Time in UTC" placeholder="start now" hint="Such as 02:30." {...bind("at")} />
      </div>
      <p class="muted">
        The schedule keeps these numbers of backups for each container. If all are empty, it keeps all.
      </p>
      <div class="columns">
        {periods.map((period) => (
          <TextField key={period} label={`Keep ${period}`} numeric {...bindKeep(period)} />
        ))}
      </div>
    </FormDialog>
  );
}
