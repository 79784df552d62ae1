// A button that unfolds rarely used actions.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Children } from './basics.tsx';
import { Icon } from './icon.tsx';

/** The children are `Action`s. Closing the menu hides only their buttons, so a dialog that one has opened stays. */
export function Menu({ label, children }: Children & { label: string }) {
  const [isOpen, setOpen] = useState(false);
  const [menu, toggle] = [useRef<HTMLDivElement>(null), useRef<HTMLButtonElement>(null)];
  useLayoutEffect(() => {
    if (!isOpen) return;
    const listening = new AbortController();
    const leave = ({ target }: Event) => setOpen(!!menu.current?.contains(target as Node));
    for (const type of ['pointerdown', 'focusin']) addEventListener(type, leave, { signal: listening.signal });
    return () => listening.abort();
  }, [isOpen]);
  // A dialog gives the focus back to what had it, which must then be visible.
  const close = () => {
    if (!isOpen) return;
    toggle.current?.focus();
    setOpen(false);
  };
  return (
    <div ref={menu} class="menu" onKeyDown={(event) => event.key === 'Escape' && close()}>
      <button ref={toggle} type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        {label}
        <Icon name="down" />
      </button>
      <div onClickCapture={close}>{children}</div>
    </div>
  );
}
