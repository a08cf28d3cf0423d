import "uplot/dist/uPlot.min.css";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { dark } from "../shell/theme";
import { useStore } from "../store";
import "./chart.css";

export interface ChartProps {
  title: string;
  /** Seconds since the epoch, ascending. */
  times: number[];
  /** One or two lines. A null value is a gap. */
  series: { label: string; values: (number | null)[] }[];
  /** The seconds that the time axis covers, up to the newest value. */
  span: number;
  format: (value: number | null) => string;
  /** The smallest top of the value axis, so that an idle container does not look busy. */
  floor: number;
  /** Puts the ticks of the value axis at powers of two. */
  binary?: boolean;
  note?: string;
}

const height = 150;
const powersOfTwo = Array.from({ length: 50 }, (_, exponent) => 2 ** exponent);
const decimalSteps = [10, 100, 1000, 10_000, 100_000].flatMap((step) => [step, 2 * step, 5 * step]);
const clock = (seconds: number, withSeconds: boolean) =>
  new Date(seconds * 1000).toLocaleTimeString(undefined, {
    timeStyle: withSeconds ? "medium" : "short",
    hourCycle: "h23",
  });

function options(props: ChartProps, element: HTMLElement, onCursor: (index: number | null) => void): uPlot.Options {
  const { series, span, format, floor, binary } = props;
  const style = getComputedStyle(element);
  const color = (name: string) => style.getPropertyValue(name).trim();
  const axis = { stroke: color("--muted"), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  return {
    width: element.clientWidth,
    height,
    padding: [8, 20, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "usage" } },
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)] },
    scales: {
      x: { range: (_plot, _min, max) => [(max ?? Date.now() / 1000) - span, max ?? Date.now() / 1000] },
      y: { range: (_plot, _min, max) => [0, Math.max(floor, (max ?? 0) * 1.15)] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 56,
        grid: { show: false },
        values: (_, ticks) => ticks.map((t) => clock(t, span < 300)),
      },
      {
        ...axis,
        size: 66,
        space: 26,
        incrs: binary ? powersOfTwo : decimalSteps,
        grid: { stroke: color("--border"), width: 1 },
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [
      {},
      ...series.map((_, index) => {
        const stroke = color(`--series-${index}`);
        return {
          stroke,
          fill: index === 0 ? stroke + "1f" : undefined,
          width: 1.5,
          points: { show: (plot: uPlot) => plot.data[0].length === 1, size: 5, fill: stroke },
        };
      }),
    ],
  };
}

/** A time series. Its legend shows the values under the pointer, or else the newest ones. */
export function Chart(props: ChartProps) {
  const { title, times, series, span, format, note } = props;
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const [cursor, setCursor] = useState<number | null>(null);
  const isDark = useStore(dark);
  const data: uPlot.AlignedData = [times, ...series.map(({ values }) => values)];
  useLayoutEffect(() => {
    const target = element.current!;
    const created = (plot.current = new uPlot(options(props, target, setCursor), data, target));
    const observer = new ResizeObserver(() => created.setSize({ width: target.clientWidth, height }));
    observer.observe(target);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [isDark, span]);
  useLayoutEffect(() => plot.current!.setData(data), [times.length, times.at(-1)]);

  const index = cursor ?? times.length - 1;
  const peaks = series.map(({ label, values }) => `${label} peaked at ${format(Math.max(0, ...values.map(Number)))}`);
  return (
    <figure class="chart">
      <figcaption>
        <h3>{title}</h3>
        <span class="muted grow truncate">{cursor !== null && times[cursor] ? clock(times[cursor], true) : note}</span>
        {series.map(({ label, values }, number) => (
          <span key={label} class={`legend series-${number}`}>
            <span class="muted">{label}</span> {format(values[index] ?? null)}
          </span>
        ))}
      </figcaption>
      <div ref={element} class="plot" role="img" aria-label={`${title}: ${peaks.join(", ")}`} />
    </figure>
  );
}
