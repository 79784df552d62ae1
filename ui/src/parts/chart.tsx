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
  const low = Math.min(0, ...values);
  const high = Math.max(0, ...values) || (low < 0 ? 0 : 1);
  /** The vertical position of a value, in percent from the top. */
  const y = (value: number) => (100 * (high - value)) / (high - low);
  const [labels, { width }] = useSize();
  const hasRoomForFive = 5 * ((points[0]?.[0].length ?? 0) * LETTER + SPACE) <= width;
  const stride = points.length > MAX_LABELS ? Math.ceil(points.length / (hasRoomForFive ? 5 : 3)) : 1;
  const isCrowded = points.some(([name]) => name.length * LETTER + SPACE > width / points.length);
  const known = points.flatMap(([, value]) => value ?? []);
  const range = known.length > 0 ? `${plural(known.length, 'value')} up to ${format(Math.max(...known))}` : 'no values';
  return (
    <div class="chart" role="img" aria-label={`${label}: ${range}`}>
      <div class="axis">
        {[high, (high + low) / 2, low].map((value) => (
          <span>{format(value)}</span>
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
      <div ref={labels} class={stride > 1 ? 'labels sparse' : isCrowded ? 'labels slanted' : 'labels'}>
        {points.map(
          ([name], at) =>
            at % stride === 0 && (
              <span style={{ flexGrow: Math.min(stride, points.length - at) }}>
                <span>{name}</span>
              </span>
            ),
        )}
      </div>
    </div>
  );
}
