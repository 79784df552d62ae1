// Shows a Markdown file of a dataset. Its elements come from a fixed list, and everything else in it is text.
import { type ComponentChildren, h } from 'preact';
import { loadMarkdown } from '../formats/load.ts';
import type { MarkdownNode } from '../formats/markdown.ts';
import type { DatasetName } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { fileHref } from '../route.ts';
import { Loaded } from './basics.tsx';

export function Markdown({
  namespace,
  name,
  version,
  path,
  text,
}: DatasetName & { version?: number; path: string; text: string }) {
  const live = useLive(`${path}\n${text}`, async () => (await loadMarkdown()).parseMarkdown(text, path), ONCE);
  const show = (node: MarkdownNode): ComponentChildren => {
    if (typeof node === 'string') return node;
    const { tag, url, path, start } = node;
    const children = node.children.map(show);
    if (path !== undefined) return <a href={fileHref(namespace, name, path, version)}>{children}</a>;
    if (url)
      return (
        <a href={url} title={url} target="_blank" rel="noopener noreferrer">
          {children}
        </a>
      );
    // These two scroll sideways, which the keyboard must be able to do.
    const tabIndex = tag === 'pre' || tag === 'table' ? 0 : undefined;
    return h(tag, { class: node.class, start, tabIndex }, children);
  };
  return (
    <Loaded live={live}>
      {({ frontMatter, nodes }) => (
        <div class="markdown">
          {frontMatter && (
            <details>
              <summary>Metadata</summary>
              <pre tabIndex={0}>{frontMatter}</pre>
            </details>
          )}
          {nodes.map(show)}
        </div>
      )}
    </Loaded>
  );
}
