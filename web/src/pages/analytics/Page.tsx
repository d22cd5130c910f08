/** What has ended, in figures. The page is fetched when somebody first opens it. */

import { ChartColumn } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 28,
  title: "Analytics",
  key: "y",
  icon: ChartColumn,
  may: "executions:read",
}

const Analytics = lazy(() => import("./Analytics"))

export default () => (
  <Suspense>
    <Analytics />
  </Suspense>
)
