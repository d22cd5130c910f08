/** Registers the home page, which is loaded lazily. */

import { House } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."
import { PauseAlarm } from "./PauseAlarm"

export const page: Page = {
  place: 0,
  title: "Home",
  keywords: "overview get started",
  key: "h",
  icon: House,
  may: "look",
  Alarm: PauseAlarm,
}

const Home = lazy(() => import("./Home"))

export default () => (
  <Suspense>
    <Home />
  </Suspense>
)
