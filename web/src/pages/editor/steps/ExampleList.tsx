/** The examples, for who may run a drawing. They are fetched where they are shown. */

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
