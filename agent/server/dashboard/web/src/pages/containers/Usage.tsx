import { ChartLine } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { path, useQuery, type Container, type Stats, type UsageHistory, type UsagePoint } from "../../api";
import { bytes, cores, count, rate } from "../../format";
import { Empty, ErrorState, lazy, Loading, Panel, Segmented } from "../../kit";
import { isRunning } from "./state";

const Chart = lazy(() => import("../../charts/Chart").then((module) => module.Chart));

type Point = Omit<UsagePoint, "pressure">;
type Range = "live" | "hour" | "day";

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

function useLivePoints(container: Container, enabled: boolean) {
  const query = useQuery<Stats[]>(enabled ? path`/v1/stats?ct=${container.id}` : null, {
    every: 2000,
    timerOnly: true,
  });
  const sample = query.data?.find(({ id }) => id === container.id);
  const previous = useRef<Stats>();
  const [points, setPoints] = useState<Point[]>([]);
  useEffect(() => {
    if (!sample) return;
    const point = previous.current && between(previous.current, sample);
    previous.current = sample;
    if (point && point.seconds < 30)
      setPoints((old) => [...old.filter(({ end }) => end < point.end).slice(-120), point]);
  }, [sample]);
  return { ...query, points };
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

function Charts({ container, points, span }: { container: Container; points: Point[]; span: number }) {
  const rows = toRows(points, span);
  const common = { span, times: rows.map(({ time }) => time) };
  const line = (label: string, key: Exclude<keyof Point, "end">) => ({
    label,
    values: rows.map(({ point }) => point?.[key] ?? null),
  });
  const { cpus, ram } = container;
  const traffic = { ...common, format: rate, floor: 4096, binary: true };
  return (
    <div class="charts">
      <Chart
        {...common}
        title="CPU"
        note={cpus ? `limit ${count(cpus, "core")}` : ""}
        series={[line("Cores", "milli_cpu")]}
        format={cores}
        floor={100}
      />
      <Chart
        {...common}
        title="Memory"
        note={ram ? `limit ${bytes(ram)}` : ""}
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
  const running = isRunning(container);
  const history = useQuery<UsageHistory>(running ? path`/v1/containers/${container.id}/usage` : null, {
    every: 30_000,
    timerOnly: true,
  });
  const [chosen, setRange] = useState<Range>();
  const minutes = history.data?.minutes ?? [];
  useEffect(() => {
    if (!chosen && (history.data || history.error)) setRange(minutes.length < 5 ? "live" : "hour");
  }, [history]);
  const range = chosen ?? "hour";
  const live = useLivePoints(container, running && range === "live");
  const points = { live: live.points, hour: minutes, day: history.data?.day ?? [] }[range];
  const { error, refresh } = range === "live" ? live : history;

  const content = () => {
    if (!running) return <Empty icon={ChartLine} title="Usage is measured while the container runs" />;
    if (chosen && points.length > 0) return <Charts container={container} points={points} span={spans[range]} />;
    if (error) return <ErrorState error={error} retry={refresh} />;
    if (!chosen || range === "live") return <Loading text="Measuring…" />;
    return (
      <Empty icon={ChartLine} title="No history yet">
        The container has not run long enough. Choose a shorter period.
      </Empty>
    );
  };
  return (
    <Panel
      title="Usage"
      actions={running && <Segmented<Range> label="Period" options={ranges} value={range} onChange={setRange} />}
    >
      <div class={running ? "usage" : undefined}>{content()}</div>
    </Panel>
  );
}
