/** Registers the Calendars page, which is loaded lazily. */

import { type ComponentProps, lazy, Suspense } from "react"
import type { Page } from "../.."
import "./page.css"

export const page: Page = {
  place: 13,
  title: "Calendars",
  keywords: "holidays business days",
  may: "executions:read",
}

const Calendars = lazy(() => import("./Calendars"))

export default (props: ComponentProps<typeof Calendars>) => (
  <Suspense>
    <Calendars {...props} />
  </Suspense>
)
