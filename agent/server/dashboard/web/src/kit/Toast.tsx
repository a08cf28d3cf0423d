import { CircleAlert, CircleCheck, X } from "lucide-preact";
import type { APIError } from "../api";
import { Store, useStore } from "../store";

interface Toast {
  id: number;
  text: string;
  shown: number;
  error?: APIError;
}

const readingTimeMs = 6000;

const toasts = new Store<Toast[]>([]);
let nextID = 0;

const dismiss = (id: number) => toasts.set(toasts.value.filter((toast) => toast.id !== id));

function show(toast: Omit<Toast, "id" | "shown">): number {
  toasts.set([...toasts.value.slice(-3), { ...toast, shown: Date.now(), id: ++nextID }]);
  return nextID;
}

/** Reports a success for a few seconds. */
export function toast(text: string) {
  const id = show({ text });
  setTimeout(() => dismiss(id), readingTimeMs);
}

/** Reports a failure until the user does something else. `task` names the action and its object: "Start web". */
export function toastError(task: string, error: unknown) {
  show({ text: `Failed to ${task.charAt(0).toLowerCase()}${task.slice(1)}`, error: error as APIError });
}

/** Removes the failures so far, so that none looks like the result of the next action. Each keeps its reading time. */
export function expireFailures() {
  for (const { id, shown, error } of toasts.value) {
    if (error) setTimeout(() => dismiss(id), shown + readingTimeMs - Date.now());
  }
}

export const dismissToasts = () => toasts.set([]);

export function Toasts() {
  return (
    <div class="toasts" role="log" aria-label="Notifications">
      {useStore(toasts).map(({ id, text, shown, error }) => (
        <div key={id} class={`toast ${error ? "bad" : "good"}`} role={error ? "alert" : undefined}>
          {error ? <CircleAlert aria-hidden /> : <CircleCheck aria-hidden />}
          <div class="grow">
            {error ? (
              <>
                <strong>{text}</strong> <small>{new Date(shown).toLocaleTimeString()}</small>
                <p class="lines">{error.message}</p>
                {error.hint && <p class="lines muted">{error.hint}</p>}
              </>
            ) : (
              text
            )}
          </div>
          <button type="button" class="button quiet small icon-only" aria-label="Dismiss" onClick={() => dismiss(id)}>
            <X aria-hidden />
          </button>
        </div>
      ))}
    </div>
  );
}
