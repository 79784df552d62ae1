// Turns Markdown into a tree of a few harmless elements. HTML in it stays text, and pictures become links.
import { characterEntitiesHtml4 } from 'character-entities-html4';
import { Lexer, type MarkedToken, type Token, type Tokens } from 'marked';

type Tag =
  | `h${number}`
  | ('p' | 'blockquote' | 'pre' | 'hr' | 'ul' | 'ol' | 'li' | 'table' | 'thead' | 'tbody' | 'tr' | 'th' | 'td')
  | ('a' | 'span' | 'code' | 'strong' | 'em' | 'del' | 'br');

export interface MarkdownElement {
  tag: Tag;
  children: MarkdownNode[];
  class?: string;
  /** The first number of a list. */
  start?: number;
  /** A link to a web page or a mail address. */
  url?: string;
  /** A link to a path in the same dataset. That of a directory is empty or ends with a slash. */
  path?: string;
}

export type MarkdownNode = string | MarkdownElement;

const ENTITIES = new Map(Object.entries({ ...characterEntitiesHtml4, apos: "'" }));
/** The lexer resolves only numeric references. */
const withEntities = (text: string) => text.replace(/&(\w+);/g, (whole, name: string) => ENTITIES.get(name) ?? whole);

/** Where a link in the file at `from` leads. Other schemes, and places in the same text, lead nowhere. */
function targetOf(address: string, from: string): Pick<MarkdownElement, 'url' | 'path'> | undefined {
  if (/^\s*(#|$)/.test(address)) return undefined;
  try {
    const url = new URL(address, `dataset:/${from.split('/').map(encodeURIComponent).join('/')}`);
    if (['https:', 'http:', 'mailto:'].includes(url.protocol)) return { url: url.href };
    return url.protocol === 'dataset:' && !url.host ? { path: decodeURIComponent(url.pathname.slice(1)) } : undefined;
  } catch {
    return undefined;
  }
}

/** Throws once it has been charged more than a text's length allows. */
type Meter = (cost: number) => void;

/** How often the average character may be read: once for each list, quote or emphasis around it, or use of its link. */
const COST_PER_CHARACTER = 16;
/** What a short text may cost anyway. */
const FREE_COST = 50_000;

function meterFor(text: string): Meter {
  let left = FREE_COST + COST_PER_CHARACTER * text.length;
  return (cost) => {
    if ((left -= cost) < 0) throw new RangeError('the text costs too much');
  };
}

/** Lexes within a cost. The lexer reads nested text again at each level, and pads rows to their table's width. */
function lex(text: string, charge: Meter): Token[] {
  const lexer = new Lexer();
  const metered =
    <Rest extends unknown[], Result>(
      step: (source: string, ...rest: Rest) => Result,
      cost: (source: string) => number,
    ) =>
    (source: string, ...rest: Rest) => {
      charge(cost(source));
      return step(source, ...rest);
    };
  const length = (source: string) => source.length;
  return Object.assign(lexer, {
    blockTokens: metered(lexer.blockTokens.bind(lexer), length),
    inlineTokens: metered(lexer.inlineTokens.bind(lexer), length),
    // Each paragraph and each cell, even an empty one, needs a character of the text.
    inline: metered(lexer.inline.bind(lexer), () => COST_PER_CHARACTER),
  }).lex(text);
}

/** The page's own headings have the levels above. */
const TOP_LEVEL = 3;

function convert(tokens: Token[], from: string, charge: Meter): MarkdownNode[] {
  /** The depths of the headings that the text is under. Levels follow from it, so that none is skipped. */
  let outline: number[] = [];
  const element = (tag: Tag, children: MarkdownNode[] = [], rest?: Partial<MarkdownElement>): MarkdownElement => ({
    tag,
    children,
    ...rest,
  });
  const all = (tokens: Token[], isInLink = false): MarkdownNode[] =>
    tokens.flatMap((token) => one(token as MarkedToken, isInLink));
  const link = (address: string, children: MarkdownNode[]) => {
    // An address that is defined once can be used any number of times.
    charge(address.length);
    const target = targetOf(address, from);
    return target ? element('a', children, target) : children;
  };
  const row = (tag: 'th' | 'td', cells: Tokens.TableCell[]) =>
    element(
      'tr',
      cells.map(({ tokens, align }) => element(tag, all(tokens), { class: align ?? undefined })),
    );

  function one(token: MarkedToken, isInLink: boolean): MarkdownNode | MarkdownNode[] {
    switch (token.type) {
      case 'space':
      case 'def':
        return [];
      case 'text':
        return token.tokens ? all(token.tokens, isInLink) : withEntities(token.text);
      case 'escape':
        return token.text;
      case 'checkbox':
        return token.checked ? '☑ ' : '☐ ';
      case 'br':
      case 'hr':
        return element(token.type);
      case 'strong':
      case 'em':
      case 'del':
      case 'blockquote':
        return element(token.type, all(token.tokens, isInLink));
      case 'paragraph':
        return element('p', all(token.tokens));
      case 'heading':
        outline = [...outline.filter((depth) => depth < token.depth), token.depth];
        return element(`h${Math.min(6, TOP_LEVEL - 1 + outline.length)}`, all(token.tokens));
      case 'code':
        return element('pre', [token.text]);
      case 'codespan':
        return element('code', [token.text]);
      case 'list':
        return element(token.ordered ? 'ol' : 'ul', all(token.items), { start: token.start || undefined });
      case 'list_item':
        return element('li', all(token.tokens));
      case 'table':
        return element('table', [
          element('thead', [row('th', token.header)]),
          element(
            'tbody',
            token.rows.map((cells) => row('td', cells)),
          ),
        ]);
      case 'link':
        if (token.autolink) return link(token.href, [token.text]);
        return link(withEntities(token.href), all(token.tokens, true));
      case 'image': {
        const label = element('span', [withEntities(token.text) || 'Picture'], { class: 'image' });
        return isInLink ? label : link(withEntities(token.href), [label]);
      }
      case 'html': {
        // The templates of model cards are full of comments, and their tables have line breaks.
        const text = token.text.replace(/<!--.*?(-->|$)/gs, '').trim();
        if (/^<br ?\/?>$/i.test(text)) return element('br');
        return text ? element(token.block ? 'pre' : 'code', [text], { class: 'html' }) : [];
      }
    }
  }
  return all(tokens);
}

/** The YAML at the top of a model card or a dataset card. */
const FRONT_MATTER = /^---[ \t]*\n((?:#.*\n|\n)*[\w"'-][^\n:]*:[^]*?)\n(?:---|\.\.\.)[ \t]*(?:\n|$)/;

/** Parses the text of the file at `path`, against which its links are resolved. */
export function parseMarkdown(source: string, path: string): { frontMatter?: string; nodes: MarkdownNode[] } {
  const text = source.replace(/^\ufeff/, '').replace(/\r\n?/g, '\n');
  const [top = '', frontMatter] = FRONT_MATTER.exec(text) ?? [];
  const body = text.slice(top.length);
  try {
    const charge = meterFor(body);
    const nodes = convert(lex(body, charge), path, charge);
    if (depthOf(nodes) <= MAX_DEPTH) return { frontMatter, nodes };
  } catch {
    // The text costs too much, or its nested quotes overflow the lexer's stack.
  }
  return { frontMatter, nodes: [{ tag: 'pre', children: [body] }] };
}

/** Deeper trees could overflow the stack while they are rendered. */
const MAX_DEPTH = 50;

const depthOf = (nodes: MarkdownNode[]): number =>
  nodes.reduce((most, node) => (typeof node === 'string' ? most : Math.max(most, 1 + depthOf(node.children))), 0);
