import { useEffect, useRef } from "preact/hooks";
import { Field } from "../../kit";

interface LoginFieldProps {
  label: string;
  hint?: string;
  /** Tells password managers what to fill in or to save. */
  purpose: "username" | "current-password" | "new-password" | "one-time-code";
  focus?: boolean;
  /** The default is true. */
  required?: boolean;
  value: string;
  onChange: (value: string) => void;
}

export const passwordHint = "At least 12 characters.";

/** A field for a user name, a password or a TOTP code. */
export function LoginField({ purpose, focus, value, onChange, ...field }: LoginFieldProps) {
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => void (focus && input.current!.focus()), [focus]);
  return (
    <Field required {...field}>
      {(attributes) => (
        <input
          {...attributes}
          ref={input}
          type={(purpose.endsWith("password") ? "password" : "text") as "text"}
          inputMode={purpose === "one-time-code" ? "numeric" : undefined}
          autocomplete={purpose}
          autocapitalize="off"
          spellcheck={false}
          value={value}
          onInput={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}
