import { X } from "lucide-preact";
import { createContext, type ComponentChildren, type VNode } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Store, useStore } from "../store";
import { Button } from "./Button";
import { ErrorNotice } from "./States";
import { toastError } from "./Toast";

const dialogs = new Store<{ id: number; content: VNode }[]>([]);
const CloseContext = createContext(() => {});
let nextID = 0;

/** Shows an element that renders a Dialog or a FormDialog. A dialog can open another one. */
export function openDialog(content: VNode) {
  dialogs.set([...dialogs.value, { id: nextID++, content }]);
}

/** Returns the function that closes the surrounding dialog. */
export const useCloseDialog = () => useContext(CloseContext);

export const closeDialogs = () => dialogs.set([]);

export function Dialogs() {
  return (
    <>
      {useStore(dialogs).map(({ id, content }) => (
        <CloseContext.Provider key={id} value={() => dialogs.set(dialogs.value.filter((other) => other.id !== id))}>
          {content}
        </CloseContext.Provider>
      ))}
    </>
  );
}

interface DialogProps {
  title: string;
  wide?: boolean;
  children?: ComponentChildren;
}

function Frame({ title, wide, children }: DialogProps) {
  const element = useRef<HTMLDialogElement>(null);
  const close = useCloseDialog();
  const id = useId();
  useLayoutEffect(() => {
    const dialog = element.current!;
    dialog.showModal();
    dialog.querySelector<HTMLElement>("input, select, textarea, footer button")?.focus();
    return () => dialog.close(); // returns the focus to the button that opened it
  }, []);
  return (
    <dialog ref={element} class={wide ? "wide" : undefined} aria-labelledby={id} onClose={close}>
      <header>
        <h2 id={id}>{title}</h2>
        <Button kind="quiet" small icon={X} label="Close dialog" onClick={close} />
      </header>
      {children}
    </dialog>
  );
}

/** A dialog that only shows something. `footer` replaces its Close button. */
export function Dialog({ children, footer, ...frame }: DialogProps & { footer?: ComponentChildren }) {
  const close = useCloseDialog();
  return (
    <Frame {...frame}>
      <div class="dialog-body stack">{children}</div>
      <footer>{footer ?? <Button onClick={close}>Close</Button>}</footer>
    </Frame>
  );
}

interface FormDialogProps extends DialogProps {
  /** The text of the submit button. */
  action: string;
  /** The action and its object, for a failure after the dialog was closed. The default is the title. */
  task?: string;
  danger?: boolean;
  disabled?: boolean;
  /** The dialog closes when this succeeds. It shows the error and stays open when this fails. */
  onSubmit: () => Promise<unknown>;
}

export function FormDialog({ action, task, danger, disabled, onSubmit, children, ...frame }: FormDialogProps) {
  const close = useCloseDialog();
  const form = useRef<HTMLFormElement>(null);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<unknown>();
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    if (busy || disabled) return;
    setBusy(true);
    setError(undefined);
    try {
      await onSubmit();
      close();
    } catch (thrown) {
      if (form.current) setError(thrown);
      else toastError(task ?? frame.title.replace(/\?$/, ""), thrown); // the user has closed the dialog meanwhile
    }
    setBusy(false);
  };
  return (
    <Frame {...frame}>
      <form ref={form} onSubmit={submit}>
        <div class="dialog-body stack">{children}</div>
        {error != null && <ErrorNotice error={error} />}
        <footer>
          <Button onClick={close}>{busy ? "Hide" : "Cancel"}</Button>
          <Button submit kind={danger ? "danger" : "primary"} busy={busy} disabled={disabled}>
            {action}
          </Button>
        </footer>
      </form>
    </Frame>
  );
}

/** Asks before an action. `text` says what the action does. */
export function confirm({ text, ...form }: Omit<FormDialogProps, "children"> & { text: ComponentChildren }) {
  openDialog(
    <FormDialog {...form}>
      <div>{text}</div>
    </FormDialog>,
  );
}
