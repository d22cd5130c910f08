/** Workflows to begin with. */

import type { Definition } from "../../../api"

const EXAMPLES: Record<string, Definition> = {}

export const exampleNamed = (name: string): Definition | undefined =>
  Object.hasOwn(EXAMPLES, name) ? EXAMPLES[name] : undefined
