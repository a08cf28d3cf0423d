import "./bars.css";

interface BarsProps {
  /** The accessible name. */
  label: string;
  bars: { key: string; label: string; value: number }[];
  /** The number of bars that would fill the width. */
  slots: number;
  format: (value: number) => string;
  selected: string;
  onSelect: (key: string) => void;
}

/** A bar chart of a few values. Each bar is a button that selects it. */
export function Bars({ label, bars, slots, format, selected, onSelect }: BarsProps) {
  const top = Math.max(...bars.map(({ value }) => value)) || 1;
  return (
    <div class="bars" role="group" aria-label={label}>
      {bars.map(({ key, label, value }) => (
        <button
          key={key}
          type="button"
          aria-pressed={key === selected}
          style={{ flexBasis: `${100 / slots}%` }}
          onClick={() => onSelect(key)}
        >
          <span>{format(value)}</span>
          <span class="bars-fill" style={{ height: `${(110 * value) / top}px` }} />
          <span class="muted">{label}</span>
        </button>
      ))}
    </div>
  );
}
