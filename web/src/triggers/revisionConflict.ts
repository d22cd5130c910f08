import type { Problem } from "../api"

/** Return whether the node has refused to save a trigger because `if_revision` is not its current revision. */
export const isRevisionConflict = ({ message }: Problem) => /has revision \d/.test(message)
