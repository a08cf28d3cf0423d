import "./overview/overview.css";
import { useState } from "preact/hooks";
import { path, useQuery, useStatus, type Host, type Project, type Status } from "../api";
import { bytes, cores, count, percent } from "../format";
import { Button, Loaded, Meter, Page, Panel, Stat, ToneIcon } from "../kit";
import { RecentActivity } from "./containers/Activity";
import { CreateButton } from "./containers/Create";
import { ContainerTable, NoContainers } from "./containers/List";
import { isUp } from "./containers/state";
import { gaugesOf } from "./hosts/gauges";
import { Hosts } from "./overview/Hosts";
import { Migrations } from "./overview/Migrations";
import { isParked, problemsOf, type Problem } from "./overview/problems";

export function Overview() {
  return (
    <Page title="Overview" actions={<CreateButton />}>
      <Loaded query={useStatus()}>
        {(status) => {
          const View = status.project ? ProjectOverview : ClusterOverview;
          return <View status={status} problems={problemsOf(status)} />;
        }}
      </Loaded>
    </Page>
  );
}

interface Props {
  status: Status;
  problems: Problem[];
}

function ClusterOverview({ status, problems }: Props) {
  const hosts = status.hosts ?? [];
  const up = hosts.filter((host) => host.alive);
  const parked = hosts.filter(isParked).length;
  const sum = (value: (host: Host) => number | undefined) =>
    up.filter((host) => !host.witness).reduce((total, host) => total + (value(host) ?? 0), 0);
  const [cpuUsed, cpu] = [sum((host) => host.used_cpu), sum((host) => host.capacity.milli_cpu)];
  const [ramUsed, ram] = [sum((host) => host.used_ram), sum((host) => host.usable_ram)];
  const ramReserved = sum((host) => gaugesOf(host).ram.reserved) / sum((host) => gaugesOf(host).ram.offer);
  return (
    <>
      <div class="stats">
        <Health problems={problems} />
        <Stat label="Hosts up" value={<Share part={up.length} whole={hosts.length} />}>
          {status.leader ? `${status.leader} is the leader` : "No leader"}
          {parked > 0 && `, ${parked} parked`}
        </Stat>
        <ContainerCount status={status} />
        <Stat label="CPU in use" value={percent(cpuUsed / cpu)}>
          {cores(cpuUsed)} of {cores(cpu)} cores
        </Stat>
        <Stat label="Memory in use" value={percent(ramUsed / ram)}>
          {percent(ramReserved)} is reserved
        </Stat>
      </div>
      <Attention problems={problems} />
      <div class="with-aside">
        <div class="stack">
          <Hosts status={status} />
          {!status.containers?.length && (
            <Panel>
              <NoContainers />
            </Panel>
          )}
        </div>
        <div class="stack">
          <Migrations status={status} />
          <RecentActivity />
        </div>
      </div>
    </>
  );
}

function ProjectOverview({ status, problems }: Props) {
  const project = useQuery<Project>(path`/v1/projects/${status.project!}`);
  const containers = status.containers ?? [];
  const usage = project.data?.usage;
  const quota = (key: "cpus" | "ram", format: (n: number) => string) =>
    project.data && (project.data[key] ? `The quota is ${format(project.data[key])}` : "No quota");
  return (
    <>
      <div class="stats">
        <Health problems={problems} />
        <ContainerCount status={status} />
        <Stat label="CPUs reserved" value={cores(usage && usage.cpus * 1000)}>
          {quota("cpus", String)}
        </Stat>
        <Stat label="Memory reserved" value={bytes(usage?.ram)}>
          {quota("ram", bytes)}
        </Stat>
      </div>
      <Attention problems={problems} />
      <div class="with-aside">
        <Panel title="Containers" flush>
          {containers.length > 0 ? <ContainerTable rows={containers} brief /> : <NoContainers />}
        </Panel>
        <div class="stack">
          <Panel title={`Quotas of ${status.project}`}>
            <Loaded query={project}>{(project) => <Quotas project={project} />}</Loaded>
          </Panel>
          <RecentActivity />
        </div>
      </div>
    </>
  );
}

function Quotas({ project }: { project: Project }) {
  const meter = (
    label: string,
    key: keyof Project & keyof Project["usage"],
    format: (n: number) => string = String,
  ) => {
    const [value, max] = [project.usage[key], project[key]];
    return (
      <Meter label={label} value={value} max={max} text={format(value) + (max ? ` / ${format(max)}` : ", no quota")} />
    );
  };
  return (
    <>
      {meter("Containers", "containers")}
      {meter("CPUs", "cpus")}
      {meter("Memory", "ram", bytes)}
      {meter("Disk", "disk", bytes)}
      {meter("Addresses", "addresses")}
    </>
  );
}

function Share({ part, whole }: { part: number; whole: number }) {
  return (
    <>
      {part} <small>of {whole}</small>
    </>
  );
}

function ContainerCount({ status }: { status: Status }) {
  const containers = status.containers ?? [];
  const sleeping = containers.filter(({ state }) => state === "sleeping").length;
  const available = containers.filter(({ ha }) => ha?.rpo_ms).length;
  return (
    <Stat label="Containers running" value={<Share part={containers.filter(isUp).length} whole={containers.length} />}>
      {available} highly available{sleeping > 0 && `, ${sleeping} sleeping`}
    </Stat>
  );
}

function Health({ problems }: { problems: Problem[] }) {
  if (useStatus().error) {
    return (
      <Stat label="Health" value="Unknown">
        The last update failed
      </Stat>
    );
  }
  const worst = problems[0]?.tone;
  const [tone, text] =
    worst === "bad" ? ["bad", "Degraded"] : worst === "warn" ? ["warn", "Warning"] : ["good", "Healthy"];
  return (
    <Stat label="Health" value={<span class={`toned ${tone}`}>{text}</span>}>
      {problems.length === 0
        ? "Nothing needs attention"
        : `${count(problems.length, "item needs", "items need")} attention`}
    </Stat>
  );
}

function Attention({ problems }: { problems: Problem[] }) {
  const [all, setAll] = useState(false);
  const few = 5;
  if (problems.length === 0) return null;
  const toggle = problems.length > few && (
    <Button small onClick={() => setAll(!all)}>
      {all ? "Show fewer" : `Show all ${problems.length}`}
    </Button>
  );
  return (
    <Panel title="Needs attention" actions={toggle} flush>
      <ul class="list">
        {problems.slice(0, all ? undefined : few).map(({ tone, subject, text, link }) => (
          <li>
            <ToneIcon tone={tone} />
            <p>
              {link ? <a href={link}>{subject}</a> : subject} {text}.
            </p>
          </li>
        ))}
      </ul>
    </Panel>
  );
}
