import { ChevronDown, type LucideIcon } from "lucide-preact";
import { useRef, useState } from "preact/hooks";

export interface MenuItem {
  title: string;
  icon: LucideIcon;
  disabled?: boolean;
  onClick: () => void;
}

/** A button that shows further actions. */
export function Menu({ title, items }: { title: string; items: MenuItem[] }) {
  const [open, setOpen] = useState(false);
  const button = useRef<HTMLButtonElement>(null);
  const close = () => {
    setOpen(false);
    button.current!.focus(); // a dialog returns the focus to where it was
  };
  return (
    <div
      class="more"
      onKeyDown={(event) => event.key === "Escape" && close()}
      onFocusOut={(event) => event.currentTarget.contains(event.relatedTarget as Node) || setOpen(false)}
      onMouseDown={(event) => event.preventDefault()} // Safari would move the focus out, not to the clicked button
    >
      <button
        ref={button}
        type="button"
        class="button"
        aria-expanded={open}
        onClick={() => (setOpen(!open), button.current!.focus())}
      >
        {title}
        <ChevronDown aria-hidden />
      </button>
      {open && (
        <div class="more-items">
          {items.map(({ title, icon: Icon, disabled, onClick }) => (
            <button key={title} type="button" class="button" disabled={disabled} onClick={() => (close(), onClick())}>
              <Icon aria-hidden />
              {title}
            </button>
          ))}
        </div>
      )}
    </div>
  );
}
