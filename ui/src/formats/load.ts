// Loads the reader of Markdown. It is a bundle of its own, because the first screen does not need it.
import type * as Markdown from './markdown.ts';

const BUNDLE = './markdown.js';

export const loadMarkdown = async () => (await import(BUNDLE)) as typeof Markdown;
