import { LoaderCircle, type LucideIcon } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { expireFailures, toastError } from "./Toast";

export interface ButtonProps {
  children?: ComponentChildren;
  icon?: LucideIcon;
  /** The accessible name. A button without text needs one. */
  label?: string;
  /** The action and its object, for the report of a failure: "Start web". The default is the accessible name. */
  task?: string;
  kind?: "primary" | "danger" | "quiet";
  small?: boolean;
  disabled?: boolean;
  busy?: boolean;
  submit?: boolean;
  /** If it returns a promise, the button is busy until the promise settles, and a failure appears as a toast. */
  onClick?: () => unknown;
}

export function Button({ children, icon: Icon, label, kind, small, disabled, submit, onClick, ...rest }: ButtonProps) {
  const [waiting, setWaiting] = useState(false);
  const busy = waiting || rest.busy;
  const click = (event: MouseEvent) => {
    if (busy) return event.preventDefault(); // a disabled button would lose the focus
    expireFailures();
    const result = onClick?.();
    if (!(result instanceof Promise)) return;
    setWaiting(true);
    result.catch((error) => toastError(rest.task ?? label ?? String(children), error)).finally(() => setWaiting(false));
  };
  return (
    <button
      type={submit ? "submit" : "button"}
      class={["button", kind, small && "small", !children && "icon-only"].filter(Boolean).join(" ")}
      aria-label={label}
      title={children ? undefined : label}
      aria-disabled={busy}
      disabled={disabled}
      onClick={click}
    >
      {busy ? <LoaderCircle class="spin" aria-hidden /> : Icon && <Icon aria-hidden />}
      {children}
    </button>
  );
}
