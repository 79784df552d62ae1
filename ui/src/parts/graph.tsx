// A directed graph from left to right. The nodes are links in reading order, and say in words what they follow.
import { useLayoutEffect, useRef } from 'preact/hooks';
import type { Tone } from './basics.tsx';
import { Icon, type IconName } from './icon.tsx';

export interface GraphNode {
  id: string;
  /** The nodes with an arrow to this one. */
  after: string[];
  title: string;
  detail: string;
  icon?: IconName;
  tone?: Tone;
  href?: string;
  isCurrent?: boolean;
}

const [WIDTH, HEIGHT, GAP_X, GAP_Y] = [172, 54, 32, 18];

/** Puts each node one column after the last of its predecessors, and near their rows. */
function layOut(nodes: GraphNode[]) {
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
          y: (row + (rows - column.length) / 2) * (HEIGHT + GAP_Y),
          node,
        });
      });
  });
  return { places, width: columns.length * (WIDTH + GAP_X) - GAP_X, height: rows * (HEIGHT + GAP_Y) - GAP_Y };
}

export function Graph({ label, nodes }: { label: string; nodes: GraphNode[] }) {
  const { places, width, height } = layOut(nodes);
  const frame = useRef<HTMLDivElement>(null);
  useLayoutEffect(
    () => frame.current?.querySelector('.current')?.scrollIntoView({ inline: 'center', block: 'nearest' }),
    [],
  );
  const arrows = [...places.values()].flatMap(({ x, y, node }) =>
    node.after.flatMap((id) => {
      const from = places.get(id);
      if (!from) return [];
      const [fromY, toY, bend] = [from.y + HEIGHT / 2, y + HEIGHT / 2, x - GAP_X / 2];
      return [
        `M${from.x + WIDTH} ${fromY}H${x - GAP_X}C${bend} ${fromY} ${bend - 4} ${toY} ${x - 3} ${toY}m-5-4 5 4-5 4`,
      ];
    }),
  );
  return (
    <div ref={frame} class="scroll graph" tabIndex={0} role="group" aria-label={label}>
      <div style={{ width: `${width}px`, height: `${height}px` }}>
        <svg width={width} height={height} aria-hidden="true">
          <path d={arrows.join('')} />
        </svg>
        {[...places.values()].map(({ x, y, node }) => (
          <a
            key={node.id}
            class={`node ${node.tone ?? 'plain'}${node.isCurrent ? ' current' : ''}`}
            href={node.href}
            title={node.title}
            style={{ left: `${x}px`, top: `${y}px`, width: `${WIDTH}px`, height: `${HEIGHT}px` }}
          >
            <strong>
              {node.icon && <Icon name={node.icon} />}
              {node.title}
            </strong>
            <small>{node.detail}</small>
            {node.after.length > 0 && (
              <span class="unseen">after {node.after.map((id) => places.get(id)?.node.title).join(', ')}</span>
            )}
          </a>
        ))}
      </div>
    </div>
  );
}
