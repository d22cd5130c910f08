/** The editor page. Its code is a separate chunk that is loaded on first use. */

import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 11,
  title: "New workflow",
  keywords: "create editor canvas import",
  may: "workflows:write",
}

const EditorLoader = lazy(() => import("./EditorLoader"))

export default function EditorPage({ id }: { id?: string }) {
  return (
    <Suspense>
      <EditorLoader id={id} />
    </Suspense>
  )
}
