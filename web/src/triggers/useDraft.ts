/** Form state that survives navigation to other pages, until it is saved or discarded. */

import { useEffect, useState } from "react"

const drafts = new Map<string, unknown>()

// Warn about unsaved drafts even while another page is open, because they exist only in memory.
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault())

/** Return the draft, its setter, and a function that removes the stored copy. Without a key, nothing is stored. */
export function useDraft<T>(key: string | undefined, create: () => T, isChanged: (draft: T) => boolean) {
  const [draft, setDraft] = useState(() => (drafts.get(key ?? "") as T | undefined) ?? create())
  const forget = () => void drafts.delete(key ?? "")
  useEffect(() => {
    if (key && isChanged(draft)) drafts.set(key, draft)
    else forget()
  }, [draft])
  return [draft, setDraft, forget] as const
}
