import { Search } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect, useId, useState } from "preact/hooks";

interface Bound<T> {
  value: T;
  onChange: (value: T) => void;
}

/** Holds a form's values. `<TextField label="Name" {...bind("name")} />` connects a field to one of them. */
export function useForm<T extends object>(initial: T) {
  const [values, setValues] = useState(initial);
  const bind = <K extends keyof T>(key: K): Bound<T[K]> => ({
    value: values[key],
    onChange: (value) => setValues((old) => ({ ...old, [key]: value })),
  });
  return [values, bind] as const;
}

/** Returns the value once it has stopped changing, so that typing does not send a request for each letter. */
export function useSettled<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), 300);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}

interface FieldProps {
  label: string;
  hint?: ComponentChildren;
  required?: boolean;
  disabled?: boolean;
  /** Shows the label to screen readers only, as in a toolbar. */
  hideLabel?: boolean;
}

interface ControlAttributes {
  id: string;
  "aria-describedby"?: string;
  required?: boolean;
  disabled?: boolean;
}

/** Gives a control its label and its hint. */
export function Field(props: FieldProps & { children: (attributes: ControlAttributes) => ComponentChildren }) {
  const { label, hint, required, disabled, hideLabel, children } = props;
  const id = useId();
  return (
    <div class="field">
      <label for={id} class={hideLabel ? "visually-hidden" : undefined}>
        {label}
      </label>
      {children({ id, required, disabled, "aria-describedby": hint ? `${id}-hint` : undefined })}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

interface TextFieldProps extends FieldProps, Bound<string> {
  placeholder?: string;
  type?: "text" | "password";
  /** Accepts only a number that is not negative. */
  numeric?: boolean;
}

export function TextField({ value, onChange, placeholder, type = "text", numeric, ...field }: TextFieldProps) {
  return (
    <Field {...field}>
      {(attributes) => (
        <input
          {...attributes}
          type={type as "text"}
          value={value}
          placeholder={placeholder}
          inputMode={numeric ? "decimal" : undefined}
          pattern={numeric ? "[0-9]*[.]?[0-9]+" : undefined}
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          onInput={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}

export function TextArea({ value, onChange, ...field }: FieldProps & Bound<string>) {
  return (
    <Field {...field}>
      {(attributes) => (
        <textarea
          {...attributes}
          rows={3}
          value={value}
          spellcheck={false}
          onInput={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}

export type Option<T extends string = string> = T | { value: T; label: string; disabled?: boolean };

export function SelectField<T extends string>(props: FieldProps & Bound<T> & { options: readonly Option<T>[] }) {
  const { value, onChange, options, ...field } = props;
  const entries = options.map((option) => (typeof option === "string" ? { value: option, label: option } : option));
  return (
    <Field {...field}>
      {(attributes) => (
        <select {...attributes} value={value} onChange={(event) => onChange(event.currentTarget.value as T)}>
          {entries.map(({ label, ...option }) => (
            <option key={option.value} {...option}>
              {label}
            </option>
          ))}
        </select>
      )}
    </Field>
  );
}

export function Checkbox({ label, hint, disabled, hideLabel, value, onChange }: FieldProps & Bound<boolean>) {
  const id = useId();
  return (
    <div class="checkbox">
      <input
        id={id}
        type="checkbox"
        checked={value}
        disabled={disabled}
        aria-describedby={hint ? `${id}-hint` : undefined}
        onChange={(event) => onChange(event.currentTarget.checked)}
      />
      <label for={id} class={hideLabel ? "visually-hidden" : undefined}>
        {label}
      </label>
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function SearchField({ label, value, onChange }: Bound<string> & { label: string }) {
  return (
    <div class="search">
      <Search aria-hidden />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        spellcheck={false}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </div>
  );
}

/** A choice between a few short options, all of them visible. */
export function Segmented<T extends string>(
  props: Bound<T> & { label: string; options: readonly { value: T; label: ComponentChildren }[] },
) {
  return (
    <div class="segmented" role="group" aria-label={props.label}>
      {props.options.map(({ value, label }) => (
        <button key={value} type="button" aria-pressed={value === props.value} onClick={() => props.onChange(value)}>
          {label}
        </button>
      ))}
    </div>
  );
}
