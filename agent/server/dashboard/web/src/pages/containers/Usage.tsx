import { ChartLine } from "lucide-preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { path, useQuery, useStatus } from "../../api";
import type { Container, Disk, Host, Stats, UsageHistory, UsagePoint } from "../../api";
import { bytes, cores, count, rate } from "../../format";
import { Empty, ErrorState, lazy, Loading, Panel, Segmented } from "../../kit";
import { isRunning } from "./state";

const Chart = lazy(() => import("../../charts/Chart").then((module) => module.Chart));

type Point = Omit<UsagePoint, "pressure">;
type Range = "live" | "hour" | "day";

/** What the charts show: a container, or the containers of a host. */
interface Source {
  title: string;
  history: string;
  stats: string;
  /** Says why nothing is measured now. */
  idle: string | false;
  cpuNote: string;
  ramNote: string;
  isHost?: boolean;
}

const liveMs = 2000;
const spans = { live: 120, hour: 3600, day: 86_400 }; // seconds
const ranges = [
  { value: "live", label: "Live" },
  { value: "hour", label: "Hour" },
  { value: "day", label: "Day" },
] as const;

/** Returns the usage between two samples, or nothing if the counters began anew on another host or after a restart. */
function between(a: Stats, b: Stats): Point | undefined {
  const seconds = (Date.parse(b.at) - Date.parse(a.at)) / 1000;
  if (a.host !== b.host || seconds <= 0 || b.cpu_usec < a.cpu_usec) return undefined;
  const perSecond = (key: "cpu_usec" | "read" | "written" | "received" | "sent") =>
    Math.max(0, b[key] - a[key]) / seconds;
  return {
    end: b.at,
    seconds,
    milli_cpu: perSecond("cpu_usec") / 1000,
    ram: b.ram,
    read: perSecond("read"),
    written: perSecond("written"),
    received: perSecond("received"),
    sent: perSecond("sent"),
  };
}

/** Adds up the usage of several containers. A host without containers has used nothing. */
function sum(points: Point[]): Point {
  const total = (key: Exclude<keyof Point, "end">) => points.reduce((n, point) => n + point[key], 0);
  return {
    end: points[0]?.end ?? new Date().toISOString(),
    seconds: points[0]?.seconds ?? liveMs / 1000,
    milli_cpu: total("milli_cpu"),
    ram: total("ram"),
    read: total("read"),
    written: total("written"),
    received: total("received"),
    sent: total("sent"),
  };
}

function useLivePoints(address: string | null, zeroIfEmpty: boolean) {
  const query = useQuery<Stats[]>(address, { every: liveMs, timerOnly: true });
  const previous = useRef(new Map<number, Stats>());
  const [points, setPoints] = useState<Point[]>([]);
  useEffect(() => {
    if (!query.data) return;
    const before = previous.current;
    previous.current = new Map(query.data.map((sample) => [sample.id, sample]));
    const parts = query.data.flatMap(
      (sample) => (before.has(sample.id) && between(before.get(sample.id)!, sample)) || [],
    );
    if (parts.length === 0 && !(zeroIfEmpty && query.data.length === 0)) return;
    const point = sum(parts);
    if (point.seconds < 30) setPoints((old) => [...old.filter(({ end }) => end < point.end).slice(-120), point]);
  }, [query.data]);
  return { ...query, points };
}

/** What a container uses now: millicores and bytes. A value is absent while it is not measured. */
export type Use = Partial<Record<"cpu" | "ram" | "disk", number>>;

/** Returns a function that tells the use of each container that the user may see. */
export function useCurrentUse(): (container: Container) => Use {
  const stats = useQuery<Stats[]>("/v1/stats", { every: 5000, timerOnly: true });
  const disks = useQuery<Disk[]>("/v1/disk", { every: 60_000, timerOnly: true });
  const withDisk = useStatus().data?.containers?.filter((c) => c.has_layer).length;
  useEffect(disks.refresh, [withDisk]);
  const previous = useRef(new Map<number, Stats>());
  const running = useMemo(() => {
    const before = previous.current;
    previous.current = new Map(stats.data?.map((sample) => [sample.id, sample]));
    const cpu = (now: Stats) => between(before.get(now.id) ?? now, now)?.milli_cpu ?? now.usual_cpu;
    return new Map(stats.data?.map((sample) => [sample.id, { cpu: cpu(sample), ram: sample.ram }]));
  }, [stats.data]);
  const layers = useMemo(
    () => new Map(disks.data?.filter((d) => !d.unknown).map(({ id, layer }) => [id, layer])),
    [disks.data],
  );
  return (container) => ({ ...(isRunning(container) && running.get(container.id)), disk: layers.get(container.id) });
}

/** Puts a null between points that are not adjacent, so that the line has a gap while nothing was measured. */
function toRows(points: Point[], span: number): { time: number; point?: Point }[] {
  const timeOf = (point: Point) => Date.parse(point.end) / 1000;
  const shown = points.filter((point) => timeOf(point) >= timeOf(points.at(-1)!) - span);
  return shown.flatMap((point, index) => {
    const time = timeOf(point);
    const gap = index > 0 && time - timeOf(shown[index - 1]) > 3 * point.seconds;
    return [...(gap ? [{ time: time - point.seconds }] : []), { time, point }];
  });
}

function Charts({ source, points, span }: { source: Source; points: Point[]; span: number }) {
  const rows = toRows(points, span);
  const common = { span, times: rows.map(({ time }) => time) };
  const line = (label: string, key: Exclude<keyof Point, "end">) => ({
    label,
    values: rows.map(({ point }) => point?.[key] ?? null),
  });
  const traffic = { ...common, format: rate, floor: 4096, binary: true };
  return (
    <div class="charts">
      <Chart
        {...common}
        title="CPU"
        note={source.cpuNote}
        series={[line("Cores", "milli_cpu")]}
        format={cores}
        floor={100}
      />
      <Chart
        {...common}
        title="Memory"
        note={source.ramNote}
        series={[line("Used", "ram")]}
        format={bytes}
        floor={4 << 20}
        binary
      />
      <Chart {...traffic} title="Disk" series={[line("Read", "read"), line("Written", "written")]} />
      <Chart {...traffic} title="Network" series={[line("Received", "received"), line("Sent", "sent")]} />
    </div>
  );
}

export function Usage({ container }: { container: Container }) {
  const { id, cpus, ram, state } = container;
  const idle =
    state === "sleeping"
      ? "It uses no CPU and no memory while it sleeps"
      : "Usage is measured while the container runs";
  return (
    <UsagePanel
      title="Usage"
      history={path`/v1/containers/${id}/usage`}
      stats={path`/v1/stats?ct=${id}`}
      idle={!isRunning(container) && idle}
      cpuNote={cpus ? `limit ${count(cpus, "core")}` : ""}
      ramNote={ram ? `limit ${bytes(ram)}` : ""}
    />
  );
}

export function HostUsage({ host: { name, alive, capacity } }: { host: Host }) {
  return (
    <UsagePanel
      isHost
      title="Usage of its containers"
      history={path`/v1/hosts/${name}/usage`}
      stats={path`/v1/stats?host=${name}`}
      idle={!alive && "Usage is measured while the host answers"}
      cpuNote={`of ${count((capacity.milli_cpu ?? 0) / 1000, "core")}`}
      ramNote={`of ${bytes(capacity.ram)}`}
    />
  );
}

function UsagePanel(source: Source) {
  const running = !source.idle;
  const history = useQuery<UsageHistory>(running ? source.history : null, {
    every: 30_000,
    timerOnly: true,
  });
  const [chosen, setRange] = useState<Range>();
  const minutes = history.data?.minutes ?? [];
  useEffect(() => {
    if (!chosen && (history.data || history.error)) setRange(minutes.length < 5 ? "live" : "hour");
  }, [history]);
  const range = chosen ?? "hour";
  const live = useLivePoints(running && range === "live" ? source.stats : null, !!source.isHost);
  const points = { live: live.points, hour: minutes, day: history.data?.day ?? [] }[range];
  const { error, refresh } = range === "live" ? live : history;

  const content = () => {
    if (source.idle) return <Empty icon={ChartLine} title={source.idle} />;
    if (chosen && points.length > 0) return <Charts source={source} points={points} span={spans[range]} />;
    if (error) return <ErrorState error={error} retry={refresh} />;
    if (!chosen || range === "live") return <Loading text="Measuring…" />;
    return (
      <Empty icon={ChartLine} title="No history yet">
        It has not run long enough. Choose a shorter period.
      </Empty>
    );
  };
  return (
    <Panel
      title={source.title}
      actions={running && <Segmented<Range> label="Period" options={ranges} value={range} onChange={setRange} />}
    >
      <div class={running ? "usage" : undefined}>{content()}</div>
    </Panel>
  );
}
