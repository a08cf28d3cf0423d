import { Receipt } from "lucide-preact";
import { useAccess, useQuery, type ContainerRecord, type MonthRecord, type ProjectRecord } from "../api";
import type { UsageReport } from "../api";
import { Bars } from "../charts/Bars";
import { bytes } from "../format";
import { Badge, Empty, Loaded, Page, Panel, SelectField, Table, type Column } from "../kit";
import { useParam } from "../router";

type UsageTotals = Omit<MonthRecord, "month">;

// Hosts report every four minutes, and a large cluster has many records.
const slowly = { every: 60_000, timerOnly: true };
const shownMonths = 14;

const number = (n: number) => n.toLocaleString("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 });
const hours = (n: number) => `${number(n)} h`;
const seconds = (n: number) => `${Math.round(n).toLocaleString("en")} s`;

function monthName(month: string, style: "long" | "short" = "long"): string {
  return new Date(`${month}-01`).toLocaleDateString("en", { month: style, year: "numeric", timeZone: "UTC" });
}

const figures: { title: string; value: (t: UsageTotals) => number; format: (n: number) => string }[] = [
  { title: "Running", value: (t) => t.running_hours, format: hours },
  { title: "Sleeping", value: (t) => t.sleeping_hours, format: hours },
  { title: "Unknown", value: (t) => t.unknown_hours, format: hours },
  { title: "RAM GiB-h", value: (t) => t.ram_gib_hours, format: number },
  { title: "Core-h", value: (t) => t.cpu_core_hours, format: number },
  { title: "Disk GiB-h", value: (t) => t.disk_gib_hours, format: number },
  { title: "CPU time", value: (t) => t.cpu_seconds, format: seconds },
  { title: "Received", value: (t) => t.outside_in_bytes, format: bytes },
  { title: "Sent", value: (t) => t.outside_out_bytes, format: bytes },
];

const figureColumns = figures.map(({ title, value, format }, index): Column<UsageTotals> => ({
  title,
  align: "right",
  sort: value,
  cell: (row) => format(value(row)),
  hide: index === 0 || index === figures.length - 1 ? undefined : index < 6 ? "tablet" : "phone",
}));

const query = (values: Record<string, string>) =>
  "?" + new URLSearchParams(Object.entries(values).filter(([, value]) => value));

export function Usage() {
  const { cluster } = useAccess();
  const [month, setMonth] = useParam("month");
  const [project, setProject] = useParam("project");
  const [charted, setCharted] = useParam("chart");
  const months = useQuery<MonthRecord[]>("/v1/usage/months" + query({ project }), slowly).data ?? [];
  const report = useQuery<UsageReport>("/v1/usage" + query({ month, project }), slowly);
  const shown = month || report.data?.month || "";
  const figure = figures.find(({ title }) => title === charted) ?? figures[0];
  const picker = months.length > 0 && (
    <SelectField
      label="Month"
      hideLabel
      options={months.map((m) => ({ value: m.month, label: monthName(m.month) })).reverse()}
      value={shown}
      onChange={setMonth}
    />
  );
  const projects = new Set([project, ...(report.data?.projects ?? []).map((p) => p.project)].filter(Boolean));
  return (
    <Page
      title="Usage"
      description="What containers have reserved and used in each month (UTC). Traffic is with outside networks."
      actions={
        <>
          {cluster && (
            <SelectField
              label="Project"
              hideLabel
              options={[{ value: "", label: "All projects" }, ...projects]}
              value={project}
              onChange={setProject}
            />
          )}
          {picker}
        </>
      }
    >
      {months.length > 0 && (
        <Panel
          title="By month"
          actions={
            <SelectField
              label="Figure"
              hideLabel
              options={figures.map(({ title }) => title)}
              value={figure.title}
              onChange={setCharted}
            />
          }
        >
          <Bars
            label={`${figure.title} by month`}
            slots={shownMonths}
            format={figure.format}
            bars={months.map((m) => ({ key: m.month, label: monthName(m.month, "short"), value: figure.value(m) }))}
            selected={shown}
            onSelect={setMonth}
          />
        </Panel>
      )}
      <Loaded query={report}>{(data) => <Records report={data} />}</Loaded>
    </Page>
  );
}

const projectCell = (row: ProjectRecord | ContainerRecord) => (
  <span class="status">
    {row.project}
    {row.project_deleted && <Badge>deleted</Badge>}
  </span>
);

function Records({ report }: { report: UsageReport }) {
  const [month, projects, containers] = [report.month, report.projects ?? [], report.containers ?? []];
  if (containers.length === 0) {
    return (
      <Panel flush>
        <Empty icon={Receipt} title="No usage">
          No container existed in {monthName(month)}.
        </Empty>
      </Panel>
    );
  }
  const virtual = containers.length > 500;
  return (
    <>
      <Panel title={`Projects in ${monthName(month)}`} flush>
        <Table
          label="Usage of projects"
          rows={projects}
          rowKey={(row) => projects.indexOf(row)}
          columns={[{ title: "Project", sort: (row) => row.project, cell: projectCell }, ...figureColumns]}
        />
      </Panel>
      <Panel title={`Containers in ${monthName(month)}`} flush>
        <Table<ContainerRecord>
          label="Usage of containers"
          rows={containers}
          rowKey={(row) => `${row.id} ${row.created}`}
          virtual={virtual}
          columns={[
            {
              title: "Container",
              width: virtual ? "22%" : undefined,
              wrap: true,
              sort: (row) => row.name,
              cell: (row) => (
                <>
                  <strong>{row.name}</strong> <span class="muted">{row.id}</span>{" "}
                  {row.destroyed && <Badge>destroyed</Badge>}
                </>
              ),
            },
            projects.length > 1 && { title: "Project", hide: "phone", sort: (row) => row.project, cell: projectCell },
            ...figureColumns,
          ]}
        />
      </Panel>
    </>
  );
}
