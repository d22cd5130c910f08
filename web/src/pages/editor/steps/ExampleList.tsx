/** Loads the example cards on demand, for users who may write workflows. */

import { lazy, Suspense } from "react"
import { IfPermitted } from "../../../session"

const ExampleCards = lazy(() => import("./ExampleCards"))

export const ExampleList = () => (
  <IfPermitted may="workflows:write">
    <Suspense>
      <ExampleCards />
    </Suspense>
  </IfPermitted>
)
