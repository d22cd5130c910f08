/** The examples, for who may run a drawing. They are fetched where they are shown. */

import { lazy, Suspense } from "react"
import { If } from "../../../session"

const ExampleCards = lazy(() => import("./ExampleCards"))

export const ExampleList = () => (
  <If may="workflows:write">
    <Suspense>
      <ExampleCards />
    </Suspense>
  </If>
)
