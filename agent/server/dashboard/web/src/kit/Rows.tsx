import { ArrowUp, Plus, X } from "lucide-preact";
import { useState } from "preact/hooks";
import { Button } from "./Button";
import { Checkbox, SelectField, TextField, type Option } from "./Form";
import { Table } from "./Table";

/** The text of each cell. A checkbox is on if its text is not empty. */
export type Row = Record<string, string>;

export interface RowColumn {
  key: string;
  title: string;
  /** Makes the cell a menu. */
  options?: Option[];
  checkbox?: boolean;
  placeholder?: string;
  required?: boolean;
  disabled?: (row: Row) => boolean;
}

interface RowsProps {
  label: string;
  /** What one row is, such as "rule". It names the controls: "Add rule", "Ports of rule 2". */
  noun: string;
  hint?: string;
  /** Entries that are false are left out. */
  columns: (RowColumn | false)[];
  /** The rows at first. The table then keeps them, so that what a user is typing need not be valid. */
  initial: Row[];
  onChange: (rows: Row[]) => void;
  newRow: (rows: Row[]) => Row;
  /** The user can change the order. */
  ordered?: boolean;
}

/** Edits a list as a table. */
export function RowsField({ label, noun, hint, columns, initial, onChange, newRow, ordered }: RowsProps) {
  const [rows, setRows] = useState(initial);
  const set = (next: Row[]) => {
    setRows(next);
    onChange(next);
  };
  const cell = ({ key, title, options, checkbox, disabled, ...text }: RowColumn, index: number) => {
    const row = rows[index];
    const value = row[key] ?? "";
    const onChange = (value: string) => set(rows.map((other) => (other === row ? { ...row, [key]: value } : other)));
    const field = { label: `${title} of ${noun} ${index + 1}`, hideLabel: true, disabled: disabled?.(row) };
    if (checkbox) return <Checkbox {...field} value={!!value} onChange={(on) => onChange(on ? "yes" : "")} />;
    if (!options) return <TextField {...field} {...text} value={field.disabled ? "" : value} onChange={onChange} />;
    const offered = options.some((option) => (typeof option === "string" ? option : option.value) === value);
    return <SelectField {...field} options={offered ? options : [...options, value]} {...{ value, onChange }} />;
  };
  const actions = (index: number) => {
    const name = `${noun} ${index + 1}`;
    const moveUp = () => set([...rows.slice(0, index - 1), rows[index], rows[index - 1], ...rows.slice(index + 1)]);
    const remove = () => set(rows.filter((row) => row !== rows[index]));
    return (
      <>
        {ordered && index > 0 && (
          <Button small kind="quiet" icon={ArrowUp} label={`Move ${name} up`} onClick={moveUp} />
        )}
        <Button small kind="quiet" icon={X} label={`Remove ${name}`} onClick={remove} />
      </>
    );
  };
  return (
    <fieldset class="rows stack">
      <legend>{label}</legend>
      {rows.length > 0 && (
        <Table<number>
          stacked
          label={label}
          rows={rows.map((_, index) => index)}
          rowKey={(index) => index}
          columns={[
            ...columns.map((column) => column && { title: column.title, cell: (index: number) => cell(column, index) }),
            { title: "Actions", actions: true, width: "1%", cell: actions },
          ]}
        />
      )}
      <div class="row">
        <Button small icon={Plus} onClick={() => set([...rows, newRow(rows)])}>
          {`Add ${noun}`}
        </Button>
        <small>{hint}</small>
      </div>
    </fieldset>
  );
}
