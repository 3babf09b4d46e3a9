<?php
const TITLE = 'Café, release 1';
