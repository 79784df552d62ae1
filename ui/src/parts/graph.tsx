// A directed graph from left to right. The nodes are links in reading order, and say in words what they follow.
import { useLayoutEffect, useRef } from 'preact/hooks';
import { Badge, type Tone } from './basics.tsx';
import { Icon, type IconName } from './icon.tsx';

export interface GraphNode {
  id: string;
  /** The nodes with an arrow to this one. */
  after: string[];
  /** Those of `after` whose arrows are dashed. */
  dashed?: string[];
  title: string;
  detail: string;
  tags?: string[];
  marks?: (readonly [text: string, tone: Tone])[];
  icon?: IconName;
  tone?: Tone;
  href?: string;
  isCurrent?: boolean;
}

const [WIDTH, GAP_X, GAP_Y] = [172, 32, 18];
/** The height of the nodes, and that if some have a line of tags and marks. */
const [LOW, TALL] = [54, 80];

const hasThirdLine = ({ tags = [], marks = [] }: GraphNode) => tags.length + marks.length > 0;

/** Puts each node one column after the last of its predecessors, and near their rows. */
function layOut(nodes: GraphNode[], nodeHeight: number) {
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const depths = new Map<string, number>();
  const depth = (id: string): number => {
    if (!depths.has(id)) {
      // Set a provisional depth to end the recursion: lineage has cycles when earlier content reappears.
      depths.set(id, 0);
      depths.set(id, Math.max(-1, ...(byId.get(id)?.after ?? []).filter((it) => byId.has(it)).map(depth)) + 1);
    }
    return depths.get(id) ?? 0;
  };
  const columns = [...Map.groupBy(nodes, (node) => depth(node.id))]
    .sort(([a], [b]) => a - b)
    .map(([, column]) => column);
  const rows = Math.max(...columns.map((column) => column.length));
  const places = new Map<string, { x: number; y: number; node: GraphNode }>();
  const pull = ({ after }: GraphNode) =>
    after.reduce((sum, id) => sum + (places.get(id)?.y ?? 0), 0) / (after.length || 1);
  columns.forEach((column, at) => {
    column
      .toSorted((a, b) => pull(a) - pull(b))
      .forEach((node, row) => {
        places.set(node.id, {
          x: at * (WIDTH + GAP_X),
          y: (row + (rows - column.length) / 2) * (nodeHeight + GAP_Y),
          node,
        });
      });
  });
  return { places, width: columns.length * (WIDTH + GAP_X) - GAP_X, height: rows * (nodeHeight + GAP_Y) - GAP_Y };
}

export function Graph({ label, nodes }: { label: string; nodes: GraphNode[] }) {
  const nodeHeight = nodes.some(hasThirdLine) ? TALL : LOW;
  const { places, width, height } = layOut(nodes, nodeHeight);
  const frame = useRef<HTMLDivElement>(null);
  useLayoutEffect(
    () => frame.current?.querySelector('.current')?.scrollIntoView({ inline: 'center', block: 'nearest' }),
    [],
  );
  const arrows = [...places.values()].flatMap(({ x, y, node }) =>
    node.after.flatMap((id) => {
      const from = places.get(id);
      if (!from) return [];
      const [fromY, toY, bend] = [from.y + nodeHeight / 2, y + nodeHeight / 2, x - GAP_X / 2];
      return {
        line: `M${from.x + WIDTH} ${fromY}H${x - GAP_X}C${bend} ${fromY} ${bend - 4} ${toY} ${x - 3} ${toY}`,
        head: `M${x - 8} ${toY - 4}l5 4-5 4`,
        isDashed: node.dashed?.includes(id),
      };
    }),
  );
  return (
    <div ref={frame} class="scroll graph" tabIndex={0} role="group" aria-label={label}>
      <div style={{ width: `${width}px`, height: `${height}px` }}>
        <svg width={width} height={height} aria-hidden="true">
          <path d={arrows.map(({ line, head, isDashed }) => (isDashed ? head : line + head)).join('')} />
          <path class="dashed" d={arrows.map(({ line, isDashed }) => (isDashed ? line : '')).join('')} />
        </svg>
        {[...places.values()].map(({ x, y, node }) => (
          <a
            key={node.id}
            class={`node ${node.tone ?? 'plain'}${node.isCurrent ? ' current' : ''}`}
            href={node.href}
            title={[node.title, node.detail, ...(node.tags ?? [])].join('\n')}
            style={{ left: `${x}px`, top: `${y}px`, width: `${WIDTH}px`, height: `${nodeHeight}px` }}
          >
            <strong>
              {node.icon && <Icon name={node.icon} />}
              {node.title}
            </strong>
            <small>{node.detail}</small>
            {hasThirdLine(node) && (
              <span class="marks">
                {node.marks?.map(([text, tone]) => (
                  <Badge state={text} tone={tone} />
                ))}
                {node.tags?.map((tag) => (
                  <span class="tag">{tag}</span>
                ))}
              </span>
            )}
            {node.after.length > 0 && (
              <span class="unseen">after {node.after.map((id) => places.get(id)?.node.title).join(', ')}</span>
            )}
          </a>
        ))}
      </div>
    </div>
  );
}
