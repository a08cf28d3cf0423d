import { CircleAlert, CircleCheck, X } from "lucide-preact";
import type { APIError } from "../api";
import { Store, useStore } from "../store";

interface Toast {
  id: number;
  text: string;
  hint?: string;
  failed?: boolean;
}

const toasts = new Store<Toast[]>([]);
let nextID = 0;

const dismiss = (id: number) => toasts.set(toasts.value.filter((toast) => toast.id !== id));

function show(toast: Omit<Toast, "id">): number {
  toasts.set([...toasts.value.slice(-3), { ...toast, id: ++nextID }]);
  return nextID;
}

/** Reports a success for a few seconds. */
export function toast(text: string) {
  const id = show({ text });
  setTimeout(() => dismiss(id), 6000);
}

/** Reports a failure until the user dismisses it. */
export function toastError(error: unknown) {
  const { message, hint } = error as APIError;
  show({ text: message, hint, failed: true });
}

export const dismissToasts = () => toasts.set([]);

export function Toasts() {
  return (
    <div class="toasts" role="log" aria-label="Notifications">
      {useStore(toasts).map(({ id, text, hint, failed }) => (
        <div key={id} class={`toast ${failed ? "bad" : "good"}`} role={failed ? "alert" : undefined}>
          {failed ? <CircleAlert aria-hidden /> : <CircleCheck aria-hidden />}
          <div class="grow">
            {text}
            {hint && <p class="muted">{hint}</p>}
          </div>
          <button type="button" class="button quiet small icon-only" aria-label="Dismiss" onClick={() => dismiss(id)}>
            <X aria-hidden />
          </button>
        </div>
      ))}
    </div>
  );
}
