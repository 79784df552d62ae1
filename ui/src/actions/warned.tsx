// Shows the hub's warnings about a change before it is made.
import { useState } from 'preact/hooks';
import { request, warningsOf } from '../hub/api.ts';
import { Warnings } from '../parts/basics.tsx';

/** `settings` stands for what the user has entered. Warnings are accepted only for the settings that they are about. */
export function useWarnings(settings: string) {
  const [last, setLast] = useState({ settings: '', warnings: [] as string[] });
  const warnings = last.settings === settings ? last.warnings : [];
  return {
    /** Makes a dry run. False if it has warnings that the user has not seen yet. */
    passes: async (method: string, path: string, body: object) => {
      const found = warningsOf(await request(`${path}?dryRun=All`, { method, body }));
      setLast({ settings, warnings: found });
      return found.every((warning) => warnings.includes(warning));
    },
    verb: (verb: string) => (warnings.length > 0 ? `${verb} anyway` : verb),
    notices: <Warnings warnings={warnings} />,
  };
}
