/** What a draft meets when it is saved: versions that are live, held, being released or turned back. Pure. */

import type { Workflow } from "../../../api"

/** A draft that a program has written has no hash. */
export const isSameVersion = (one: Workflow, base: Workflow) =>
  one.version === base.version && (!base.hash || one.hash === base.hash)

export interface RemoteVersions {
  /** What is live; without that, the newest. */
  current: Workflow
  newest: Workflow
  /** The newest was live until an older one was registered again: nothing goes behind it. */
  isLeft?: boolean
}

export interface SavePlan {
  /** The version that the save goes behind: the node refuses it when that is another one by then. */
  behind: Workflow
  /** The same, if it has what the draft has not seen. */
  theirs?: Workflow
  /** Newer, and not live: merged only by choice, as a save could make it live. */
  aside?: Workflow
  takesAside: boolean
  /** It goes on from a version that is not live. */
  isAhead: boolean
}

/** `base`: what the draft was begun from. `takes`: the choice about the version aside, once one is made. */
export function planSave(
  base: Workflow,
  { current, newest, isLeft }: RemoteVersions,
  mergeChoice?: boolean,
): SavePlan {
  const isAhead = base.version > current.version
  const hasNewerStaged =
    newest.version > Math.max(current.version, base.version) && !newest.turned_back && !isLeft
  const takesAside =
    hasNewerStaged && (mergeChoice ?? (isAhead || newest.version === current.releasing_version))
  const behind = takesAside || (base.version === newest.version && !isLeft) ? newest : current
  // What was live before the draft's version has nothing new; merged, it would undo that version.
  const needsMerge =
    !isSameVersion(behind, base) && (behind.version >= base.version || base.version > newest.version)
  return {
    behind,
    theirs: needsMerge ? behind : undefined,
    aside: hasNewerStaged ? newest : undefined,
    takesAside,
    isAhead: isAhead || takesAside,
  }
}

/** What has come of a save. `before`: the current version until then. */
export function describeSave(saved: Workflow, before: Workflow | undefined, isStaged: boolean): string {
  const { version, live_version: live } = saved
  const stays = live ? `version ${live} stays live` : "no version is live yet"
  if (!before || version > (before.newest_version ?? before.version))
    return `Saved as version ${version}${isStaged ? `, and held: ${stays}` : ""}`
  if (version === live)
    return version === before.live_version
      ? `Saved: it does the same as before, and stays version ${version}`
      : `This is the same as version ${version}, which is live now`
  return `This is the same as version ${version}${saved.turned_back ? ", which was turned back" : ""}; ${stays}`
}
