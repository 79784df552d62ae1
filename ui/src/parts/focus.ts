// Keeps the focus in the page when a dialog's change removes or disables the button that opened it.

let watcher: MutationObserver | undefined;

/** Call it as a dialog closes. It watches until the focus leaves the element that got it back. */
export function keepFocus() {
  const opener = document.activeElement;
  const check = () => {
    const focused = document.activeElement;
    const isLost = !focused || focused === document.body || focused.matches(':disabled');
    if (focused === opener && !isLost) return;
    watcher?.disconnect();
    if (isLost)
      [...document.querySelectorAll<HTMLElement>('main, dialog[open]')].at(-1)?.focus({ preventScroll: true });
  };
  watcher?.disconnect();
  watcher = new MutationObserver(check);
  watcher.observe(document.body, { subtree: true, childList: true, attributeFilter: ['disabled'] });
}
