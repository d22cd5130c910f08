/** Pure functions that decide how a save relates to live, staged, releasing and rolled-back versions. */

import type { Definition, Workflow } from "../../../api"

/** Compare version numbers and hashes. A draft that an API client wrote has no hash to compare. */
export const isSameVersion = (one: Workflow, base: Workflow) =>
  one.version === base.version && (!base.hash || one.hash === base.hash)

export interface RemoteVersions {
  /** The live version, or the newest one if none is live. */
  current: Workflow
  newest: Workflow
  /** Whether the newest version was superseded by registering an older one again. A save never builds on it. */
  isLeft?: boolean
}

export interface SavePlan {
  /** The version that the save builds on. The server rejects the save if that has changed in the meantime. */
  predecessor: Workflow
  /** The version to merge: `predecessor`, if it has changes that the draft lacks. */
  theirs?: Workflow
  /** A newer version that is not live. Merging it is optional, because the save could make its changes live. */
  staged?: Workflow
  mergesStaged: boolean
  /** Whether the save builds on a version that is not live. */
  isAhead: boolean
}

/** Plan the save of a draft that is based on `base`. `mergeChoice` is the user's choice, if any, to merge `staged`. */
export function planSave(
  base: Workflow,
  { current, newest, isLeft }: RemoteVersions,
  mergeChoice?: boolean,
): SavePlan {
  const isAhead = base.version > current.version
  const hasNewerStaged =
    newest.version > Math.max(current.version, base.version) && !newest.turned_back && !isLeft
  const mergesStaged =
    hasNewerStaged && (mergeChoice ?? (isAhead || newest.version === current.releasing_version))
  const predecessor = mergesStaged || (base.version === newest.version && !isLeft) ? newest : current
  // A live version older than the draft's base has nothing new. Merging it would undo the base's changes.
  const needsMerge =
    !isSameVersion(predecessor, base) &&
    (predecessor.version >= base.version || base.version > newest.version)
  return {
    predecessor,
    theirs: needsMerge ? predecessor : undefined,
    staged: hasNewerStaged ? newest : undefined,
    mergesStaged,
    isAhead: isAhead || mergesStaged,
  }
}

/** Return the message that reports a save. `before` is the version that was current until then. */
export function describeSave(saved: Workflow, before: Workflow | undefined, isStaged: boolean): string {
  const { version, live_version: live } = saved
  const stays = live ? `Version ${live} is still live.` : "No version is live yet."
  if (!before || version > (before.newest_version ?? before.version))
    return `Saved as version ${version}${isStaged ? ` (staged). ${stays}` : ""}`
  if (version === live)
    return version === before.live_version
      ? `Saved. The behavior is unchanged, so this is still version ${version}.`
      : `This is the same as version ${version}, which is now live`
  return `This is the same as version ${version}${saved.turned_back ? ", which was rolled back" : ""}. ${stays}`
}

/** Return the message for a warning of a save, which names the step instead of its index. */
export const describeWarning = (text: string, { nodes }: Definition) =>
  `Warning: ${text.replace(/^nodes\[(\d+)\]\S*:/, (path, index) => (nodes?.[index] ? `${nodes[index].id}:` : path))}`
