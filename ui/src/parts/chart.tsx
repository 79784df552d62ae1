// One series as columns or as a line.
import { plural } from '../format.ts';
import { useSize } from './size.ts';

/** A value of null is unknown, and is drawn as a gap. */
export type Point = [label: string, value: number | null];

const MAX_LABELS = 12;
/** The width of a label's average letter, and the space between two labels, in pixels. */
const [LETTER, SPACE] = [6.5, 10];

export function Chart({
  label,
  points,
  format,
  line,
}: {
  label: string;
  points: Point[];
  format: (value: number) => string;
  line?: boolean;
}) {
  const values = points.map(([, value]) => value ?? 0);
  const [least, most] = [Math.min(0, ...values), Math.max(0, ...values)];
  const reach = Math.max(most, -least);
  // With both signs, the line in the middle is zero.
  const [low, high] = [least < 0 ? -reach : 0, most > 0 ? reach : least < 0 ? 0 : 1];
  const middle = (high + low) / 2;
  const isDistinct = format(middle) !== format(low) && format(middle) !== format(high);
  const ticks = reach ? [high, isDistinct ? middle : null, low] : [null, null, 0];
  /** The vertical position of a value, in percent from the top. */
  const y = (value: number) => (100 * (high - value)) / (high - low);
  const [labels, { width }] = useSize();
  const hasRoomForFive = 8 * ((points[0]?.[0].length ?? 0) * LETTER + SPACE) <= width;
  const isSparse = points.length > MAX_LABELS;
  const shares = hasRoomForFive ? [0, 0.25, 0.5, 0.75, 1] : [0, 0.5, 1];
  const labelled = isSparse ? shares.map((share) => points[Math.round(share * (points.length - 1))]) : points;
  const isCrowded = points.some(([name]) => name.length * LETTER + SPACE > width / points.length);
  const known = points.flatMap(([, value]) => value ?? []);
  const range = known.length > 0 ? `${plural(known.length, 'value')} up to ${format(Math.max(...known))}` : 'no values';
  return (
    <div class="chart" role="img" aria-label={`${label}: ${range}`}>
      <div class="axis">
        {ticks.map((value) => (
          <span>{value === null ? '\u00a0' : value === 0 ? '0' : format(value)}</span>
        ))}
      </div>
      <div class="plot">
        {points.map(([name, value]) => (
          <div
            class={value === null ? 'gap' : undefined}
            title={`${name}: ${value === null ? 'no data' : format(value)}`}
          >
            {!line && !!value && (
              <span style={{ top: `${y(Math.max(0, value))}%`, height: `${Math.abs(y(value) - y(0))}%` }} />
            )}
          </div>
        ))}
        {line && (
          <svg viewBox={`-0.5 0 ${points.length} 100`} preserveAspectRatio="none">
            <polyline points={values.map((value, at) => `${at},${y(value)}`).join(' ')} />
          </svg>
        )}
      </div>
      <div ref={labels} class={isSparse ? 'labels sparse' : isCrowded ? 'labels slanted' : 'labels'}>
        {labelled.map((point) => (
          <span>
            <span>{point?.[0]}</span>
          </span>
        ))}
      </div>
    </div>
  );
}
