// The limits and switches that the dialogs of copies share.
import { numberIn } from '../format.ts';
import { AMOUNT, Check, Field, type FieldOf } from '../parts/controls.tsx';
import { type Control, LABELS } from '../remedies.ts';

const MIB = 2 ** 20;

/** A bandwidth limit as the text of its field, in MiB a second, and back. The text is the shortest that keeps every byte. */
export function bandwidthText(limit?: number): string {
  if (!limit) return '';
  const texts = Array.from({ length: 8 }, (_, decimals) => (limit / MIB).toFixed(decimals));
  return texts.find((text) => bandwidthIn(text) === limit) ?? String(limit / MIB);
}
export const bandwidthIn = (text: string) => Math.round((numberIn(text) ?? 0) * MIB) || undefined;

/** A limit of zero would be sent as no limit, so its field gets a pattern that nothing matches. */
const ZERO = { pattern: '(?!)', hint: 'Must be more than 0. Leave it empty for no limit.' };
const isZero = (text: string) => numberIn(text) !== undefined && !bandwidthIn(text);

export const BandwidthField = (text: ReturnType<FieldOf<{ bandwidth: string }>>) => (
  <Field
    of="bytesPerSecond"
    label={LABELS.bwlimit}
    placeholder="No limit"
    {...(isZero(text.value) ? ZERO : { pattern: AMOUNT })}
    {...text}
  />
);

export const LimitFields = ({ field }: { field: FieldOf<Record<'maxDelete' | 'maxCost' | 'bandwidth', string>> }) => (
  <div class="pair three">
    <Field of="maxDelete" label={LABELS.maxDelete} placeholder="Half of them" pattern="\d+" {...field('maxDelete')} />
    <Field of="maxCost" label={LABELS.maxCost} placeholder="None" pattern={AMOUNT} {...field('maxCost')} />
    <BandwidthField {...field('bandwidth')} />
  </div>
);

export type Switched = Partial<Record<Control, boolean>>;

export const Switches = ({
  names,
  values,
  change,
}: {
  names: readonly Control[];
  values: Switched;
  change: (values: Switched) => void;
}) => (
  <>
    {names.map((name) => (
      <Check key={name} checked={!!values[name]} change={(isOn) => change({ ...values, [name]: isOn })}>
        {LABELS[name]}
      </Check>
    ))}
  </>
);

/** The switches that all syncs have. */
export const SYNC_SWITCHES = [
  'noDelete',
  'takeOver',
  'allowEmpty',
  'allowStale',
  'deleteForeign',
  'keepForeign',
  'deleteBefore',
  'keepNothing',
  'restoreArchived',
  'serverSide',
] as const;

/** The fields of a sync's spec that its switches set. `given` has the values that a switch cannot express. */
export function switchedSpec(
  { keepNothing, restoreArchived, ...others }: Pick<Switched, (typeof SYNC_SWITCHES)[number]>,
  given: { keep?: string; restoreArchived?: string } = {},
) {
  return {
    ...others,
    keep: keepNothing ? '0' : given.keep === '0' ? undefined : given.keep,
    restoreArchived: restoreArchived ? (given.restoreArchived ?? 'bulk') : undefined,
  };
}
