/** Registers the Access page, which is loaded lazily. */

import { KeyRound } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."
import "./page.css"

export const page: Page = {
  place: 41,
  section: "Admin",
  title: "Access",
  keywords: "users roles permissions API tokens RBAC SSO",
  key: "r",
  icon: KeyRound,
  may: "look",
}

const Access = lazy(() => import("./Access"))

export default () => (
  <Suspense>
    <Access />
  </Suspense>
)
