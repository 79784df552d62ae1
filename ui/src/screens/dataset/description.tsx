// A dataset's description, folded if it would push the tabs down.
import { useState } from 'preact/hooks';

const MAX_UNFOLDED = 160;

export function Description({ text }: { text: string }) {
  const [isOpen, setOpen] = useState(false);
  if (text.length <= MAX_UNFOLDED) return <>{text}</>;
  return (
    <>
      <span class={isOpen ? undefined : 'clamp'}>{text} </span>
      <button type="button" class="small" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        Whole description
      </button>
    </>
  );
}
