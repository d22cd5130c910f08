/** The Cost page: spending, budgets and rightsizing. Its code is loaded on first use. */

import { Coins } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 31,
  section: "Insights",
  title: "Cost",
  keywords: "budgets spending billing",
  key: "m",
  icon: Coins,
  may: "executions:read",
}

const Cost = lazy(() => import("./Cost"))

export default () => (
  <Suspense>
    <Cost />
  </Suspense>
)
