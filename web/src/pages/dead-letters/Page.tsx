/** Registers the Dead letters page, which is loaded lazily. */

import { Inbox } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."
import "./page.css"

export const page: Page = {
  place: 22,
  section: "Operate",
  title: "Dead letters",
  keywords: "DLQ failed steps redrive",
  key: "d",
  icon: Inbox,
  may: "executions:read",
}

const DeadLetters = lazy(() => import("./DeadLetters"))

export default () => (
  <Suspense>
    <DeadLetters />
  </Suspense>
)
