// The browser tests on the sample fleet. They run in this order: those that only look come first.
import './questions.ts';
import './screens.ts';
import './actions.ts';
import './clusters.ts';
import './bucket.ts';
import './safety.ts';
import './sign-in.ts';
