// Filters, form fields, and the dialogs in which the user changes something.
import { type ComponentChildren, createContext } from 'preact';
import { useContext, useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { sentence } from '../format.ts';
import { ApiError } from '../hub/api.ts';
import { type Right, useRight } from '../hub/rights.ts';
import { type Fault, withControls } from '../remedies.ts';
import { setFilter, useRoute } from '../route.ts';
import { type Children, Command, Problem } from './basics.tsx';
import { keepFocus } from './focus.ts';
import { Icon } from './icon.tsx';

/** Follows a value once it has stopped changing, so that typing does not send a query for each key. */
export function useSettled(value: string): string {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), 200);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}

/** A search field whose text is kept in the URL. */
export function Search({ name = 'q', label }: { name?: string; label: string }) {
  const value = useRoute().query[name] ?? '';
  return (
    <label class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onInput={(event) => setFilter({ [name]: event.currentTarget.value })}
      />
    </label>
  );
}

export type Option = [value: string, label: string];

export function Select({
  label,
  value,
  options,
  change,
}: {
  label: string;
  value: string;
  options: Option[];
  change: (value: string) => void;
}) {
  return (
    <select aria-label={label} value={value} onChange={(event) => change(event.currentTarget.value)}>
      {options.map(([value, text]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
  );
}

/** A drop-down filter whose selection is kept in the URL. */
export function Filter({ name, label, options }: { name: string; label: string; options: Option[] }) {
  const value = useRoute().query[name] ?? '';
  const all: Option[] = options.some(([known]) => known === value) ? options : [...options, [value, value]];
  return <Select label={label} value={value} options={all} change={(value) => setFilter({ [name]: value })} />;
}

/** The properties that connect a `Field` to one text of a form. */
export type FieldOf<Form> = (name: keyof Form) => { value: string; change: (value: string) => void };

export function useForm<Name extends string>(initial: Record<Name, string>) {
  const [form, setForm] = useState(initial);
  const field: FieldOf<typeof initial> = (name) => ({
    value: form[name],
    change: (value) => setForm((old) => ({ ...old, [name]: value })),
  });
  return [form, field, setForm] as const;
}

/** The pattern of a field for money. */
export const AMOUNT = String.raw`\d+(\.\d+)?`;

const WHOLE = String.raw`\d+`;
const EXAMPLES: Partial<Record<string, string>> = {
  [AMOUNT]: 'Must be a number, such as 10 or 2.5.',
  [WHOLE]: 'Must be a whole number, such as 10.',
};

/** What the hub has found wrong with a dialog's request, and the request's fields that the dialog shows. */
const Faults = createContext({ faults: [] as Fault[], shown: new Set<string>() });

/** Whether a fault is in the field `of`, such as `spec.uri`, or in a part of it. */
const isIn = ({ field }: Fault, of: string) => `.${field.replaceAll('[', '.')}.`.includes(`.${of}.`);

export function Field({
  of,
  label,
  hint,
  value,
  change,
  lines,
  suggestions,
  ...input
}: {
  /** The field of the request that this one fills. The hub's objections to it are shown here. */
  of?: string;
  label: string;
  hint?: string;
  value: string;
  change: (value: string) => void;
  lines?: number;
  suggestions?: string[];
  required?: boolean;
  placeholder?: string;
  pattern?: string;
}) {
  const id = useId();
  const { faults, shown } = useContext(Faults);
  useLayoutEffect(() => {
    if (!of) return;
    shown.add(of);
    return () => void shown.delete(of);
  }, [of]);
  const { pattern = '' } = input;
  const problem =
    (value && EXAMPLES[pattern] && !new RegExp(`^${pattern}$`).test(value) && EXAMPLES[pattern]) ||
    faults.flatMap((fault) => (of && isIn(fault, of) ? sentence(withControls(fault.message)) : [])).join(' ');
  useEffect(() => {
    const field = problem ? document.getElementById(id)?.parentElement : null;
    field?.closest('details')?.setAttribute('open', '');
    field?.scrollIntoView({ block: 'nearest' });
  }, [problem]);
  const shared = {
    id,
    value,
    spellcheck: false,
    autocomplete: 'off',
    'aria-describedby': problem ? `${id}-problem` : hint && `${id}-hint`,
    'aria-invalid': !!problem,
    ...input,
  };
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {lines ? (
        <textarea {...shared} rows={lines} onInput={(event) => change(event.currentTarget.value)} />
      ) : (
        <input {...shared} list={suggestions && `${id}-list`} onInput={(event) => change(event.currentTarget.value)} />
      )}
      {suggestions && (
        <datalist id={`${id}-list`}>
          {suggestions.map((it) => (
            <option value={it} />
          ))}
        </datalist>
      )}
      {problem && (
        <small id={`${id}-problem`} class="invalid" role="alert">
          {problem}
        </small>
      )}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function Check({
  checked,
  change,
  children,
}: Children & { checked: boolean; change: (checked: boolean) => void }) {
  return (
    <label class="check">
      <input type="checkbox" checked={checked} onChange={(event) => change(event.currentTarget.checked)} />
      {children}
    </label>
  );
}

export interface Closable {
  close: () => void;
}

export function Modal({ label, close, style, children }: Children & Closable & { label: string; style?: string }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    // Closing the dialog before it is removed returns the focus to the element that had it before.
    return () => {
      element?.close();
      keepFocus();
    };
  }, []);
  return (
    <dialog ref={dialog} class={style} aria-label={label} onClose={close}>
      {children}
    </dialog>
  );
}

/** Asks before an action, and shows the command that does the same. It closes when `run` succeeds, unless that returns false. */
export function ActionDialog({
  title,
  verb,
  command,
  run,
  close,
  blocked,
  danger,
  refusal,
  children,
}: Children &
  Closable & {
    title: string;
    /** The label of the button. Without one, there is nothing left to do. */
    verb?: string;
    command?: string;
    run: () => Promise<unknown>;
    blocked?: boolean;
    danger?: boolean;
    /** The error of a dry run. */
    refusal?: unknown;
  }) {
  const [state, setState] = useState<{ busy?: boolean; error?: unknown }>({});
  const end = useRef<HTMLDivElement>(null);
  const [shown] = useState(() => new Set<string>());
  const error = state.error ?? refusal;
  const faults = error instanceof ApiError ? error.faults : [];
  const isAtFields = faults.length > 0 && faults.every((fault) => [...shown].some((of) => isIn(fault, of)));
  // On a phone the error would be below the window.
  useEffect(() => {
    if (state.error && !isAtFields) end.current?.previousElementSibling?.scrollIntoView({ block: 'nearest' });
  }, [state.error]);
  const submit = (event: Event) => {
    event.preventDefault();
    // A dialog may be opened from another.
    event.stopPropagation();
    if (state.busy || blocked || !verb) return;
    setState({ busy: true });
    run().then(
      (result) => (result === false ? setState({}) : close()),
      (error: unknown) => setState({ error }),
    );
  };
  return (
    <Modal label={title} close={close}>
      <form onSubmit={submit}>
        <h2>{title}</h2>
        <Faults.Provider value={{ faults: isAtFields ? faults : [], shown }}>{children}</Faults.Provider>
        {command && <Command text={command} />}
        <Problem error={!isAtFields && error} />
        <div class="actions" ref={end}>
          <button type="button" onClick={close}>
            Close
          </button>
          {verb && (
            <button class={danger ? 'danger' : 'primary'} disabled={blocked} aria-busy={state.busy}>
              {verb}
            </button>
          )}
        </div>
      </form>
    </Modal>
  );
}

/** A button that opens a dialog. It is disabled, and says why, unless the user has the right. */
export function Action({
  label,
  right,
  style,
  children,
}: {
  label: string;
  right: Right;
  style?: string;
  children: (close: () => void) => ComponentChildren;
}) {
  const [isOpen, setOpen] = useState(false);
  const isAllowed = useRight(right);
  const refusal = `You may not ${right.verb} ${right.resource}${right.namespace ? ` in the namespace ${right.namespace}` : ''}`;
  return (
    <>
      <button
        type="button"
        class={style}
        disabled={!isAllowed}
        title={isAllowed === false ? refusal : undefined}
        onClick={() => setOpen(true)}
      >
        {label}
      </button>
      {isOpen && children(() => setOpen(false))}
    </>
  );
}
